apiVersion: tidegate/v1
kind: Scenario
name: steady-10
spec:
  about: "The same at 10 %"
  lasts: 10min
  # 0.2 to 2 ms one way; every process stalls now and then; loss of mean 10 % comes in bursts, half of it on all links of a
  # host at once.
  network:
    delay: 200us..1ms
    jitter: 1ms
    bursts: { mean: 10 %, lasts: 150ms, loss: 60 %, hosts: 50 % }
    duplicates: 0.1 %
    reorders: 1 %
  stalls: { every: 60s, lasts: 50ms..500ms }
  # A burst may take two of three references from a prober, most easily as it starts: for five seconds it does not vote. It was so
  # 4 times in 100 hours, twice in no seed.
  expect: { falseVerdicts: 0, falseFindings: 1, falseMemberDowns: 0, renewals: 0, moves: 0 }
