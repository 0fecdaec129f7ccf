apiVersion: tidegate/v1
kind: Scenario
name: steady-5
spec:
  about: "Nothing fails but the network and the processes' pace, at 5 % loss in bursts"
  lasts: 10min
  # 0.2 to 2 ms one way; every process stalls now and then; loss of mean 5 % comes in bursts, half of it on all links of a
  # host at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 5 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  expect: { falseVerdicts: 0, falseFindings: 0, falseMemberDowns: 0, renewals: 0, moves: 0 }
