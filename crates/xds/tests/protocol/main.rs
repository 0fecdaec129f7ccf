//! Model-based tests of the stream state machine, and black-box protocol tests over loopback.
//!
//! A test named `row_NN_…` checks row NN of this list, for delta or for state of the world (SotW).
//!
//! 1. A wildcard gets every cluster, and the ACK causes no response.
//! 2. A subscription by name gets only those resources.
//! 3. A change to an unsubscribed resource sends nothing.
//! 4. A change is pushed with a new version and nonce.
//! 5. A rejected resource is sent again once it changes.
//! 6. A request with a stale nonce gets no response. SotW only: see row 23.
//! 7. A name added without a new version is served.
//! 8. After a reconnect, a known version does not hide a resource that the client lacks.
//! 9. A name that does not exist delays no other.
//! 10. Dropping the last name does not make a wildcard.
//! 11. A client can replace a wildcard with names.
//! 12. An unknown type is ignored, and the stream stays open.
//! 13. Responses name the server in `control_plane`.
//! 14. A first request without a node is refused.
//! 15. Later requests may omit the node, but not change it.
//! 16. `*` and an empty first list mean the same.
//! 17. A change to one assignment sends only that one.
//! 18. The client learns that a name does not exist (SotW: clusters and listeners only).
//! 19. A repeated subscription is answered (SotW: after the name was dropped).
//! 20. Unsubscribing stops updates.
//! 21. A resumed client gets only what differs. Delta only: a request has no per-resource versions.
//! 22. A resumed client loses the resources that were removed meanwhile.
//! 23. A subscription change counts even with a stale nonce. Delta only: see row 6.
//! 24. A name dropped under a wildcard is sent again.
//! 25. A NACK causes no loop of responses.
//! 26. A cluster is deleted by its absence, and an assignment by no message. SotW only: see row 27.
//! 27. A removal is sent, and a recreated resource is sent again.
//! 28. A resource created after the subscription is delivered.
//! 29. A changed cluster is followed by the assignment of the same name, which ends warming.
//! 30. Clusters and endpoints arrive before their users, and are removed after them.
//! 31. A route to a rejected new cluster is held back.
//! 32. Resources expire unless a heartbeat renews them (TTL). Not implemented: proxies must keep their routes when all
//!     servers are down.
//! 33. No response repeats a name. Delta is checked by `model::client_converges`.
//! 34. Two streams of one node do not affect each other. The SotW test only withholds an ACK.
//! 35. Each type can have its own service and stream. Not implemented: ordering between types needs one stream, so only
//!     ADS is served.
//! 36. A thousand streams reconnect at once and leak no slots.
//! 37. A stalled client delays no other, and keeps no old snapshots alive.
//! 38. Changes during an unanswered response are merged into one.
//! 39. Versions survive a restart.
//! 40. Before the first snapshot, streams get `UNAVAILABLE`. The SotW test does not check the period.
//! 41. Another server uses the same versions, and does not roll a client back.
//! 42. A NACK's details are shown until it is resolved.
//! 43. The status has the sent, accepted and rejected generations.
//! 44. A large update is split, or refused if it cannot be.
//! 45. Admission precedes any response, and a node gets only its group's resources. A sidecar gets only its own. See
//!     also `dataplane::sidecars` in the end-to-end tests.
//! 46. A flood of requests ends only its own stream.
//! 47. A connection that does not answer pings is closed, after 15 s by default.
//! 48. Shutdown refuses new streams, and closes open ones over a period.
//! 49. A client without wildcards, such as a gRPC library, is served. Real `grpcio` follows a failover. See also
//!     `dataplane::sidecars` in the end-to-end tests.
//! 50. Oversized or malformed requests get `INVALID_ARGUMENT`.

mod client;
mod connections;
mod csds;
mod envoy;
mod extensions;
mod lrs;
mod model;
mod node_override;
mod rules;
mod sotw_model;
mod sotw_ordering;
mod sotw_rules;
mod sotw_support;
mod support;
