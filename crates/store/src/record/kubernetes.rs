//! Encodes clusters, placements and pod counts.

use crate::record::codec::{RecordError, Wire, bad, missing, narrow, required};
use crate::record::cost::{alike, values};
use crate::record::scalars::name;
use tidegate_domain::{
    ClassIx, Cluster, ClusterIx, ClusterObservation, DeploymentName, Kubernetes, Mono, Name, PicoDollars, Placement,
    PlacementIx, PodPool, PodView, PoolIx, PoolObservation, PoolProblem, PoolReport, PoolState, PoolStatus,
    ProblemKind, Reach, RegionIx, Replicas, Scaler, ServicePort, WorkloadRole,
};
use tidegate_proto::record as w;

alike! {
    Kubernetes { clusters, placements, pools }
    Cluster { name, region, pods_max, start_rate, node_autoscaling; reach }
    ServicePort { namespace, name, port }
    DeploymentName { namespace, name }
    Placement { name, classes, scaled_by, min_replicas, move_within, start_time, ready_timeout, scale_down_after;
        deployment, role }
    PodPool { placement, cluster, endpoint }
    PodView { clusters, pools, plan_acknowledged, measured_groups, silent_groups, receiving, in_flight, prices }
    ClusterObservation { age, api_error }
    PoolObservation { fresh, replicas, ready, running, has_address, node_headroom, replicas_max, disruptions_allowed,
        autoscaler_min, has_volume_claims, problems }
    PoolProblem { kind, message }
    Replicas { pool, count }
    PoolState { idle, changed, surplus_since, progress, stalled, established }
    PoolReport { serving, incoming, standby, status }
}

values! {
    String => String, |v| v.clone(), Ok(v);
    Name => String, |v| v.to_string(), name("name", &v);
    Mono => u64, |v| v.0, Ok(Self(v));
    ClusterIx => u32, |v| v.0.into(), narrow("cluster", v).map(Self);
    PlacementIx => u32, |v| v.0, Ok(Self(v));
    PoolIx => u32, |v| v.0, Ok(Self(v));
    Scaler => u32, |v| *v as u32, numbered("scaled_by", &Self::ALL, v);
    ProblemKind => u32, |v| *v as u32, numbered("problem.kind", &Self::ALL, v);
    PoolStatus => u32, |v| *v as u32, numbered("pool.status", &Self::ALL, v);
    (Mono, u32) => w::CountAt, |v| w::CountAt { at: v.0.0, count: v.1 }, Ok((Mono(v.at), v.count));
    (ClassIx, RegionIx) => w::ClassInRegion, |v| w::ClassInRegion { class: v.0.0, region: v.1.to_wire() },
        Ok((ClassIx(v.class), Wire::from_wire(v.region)?));
    (RegionIx, PicoDollars) => w::RegionPrice, |v| w::RegionPrice { region: v.0.to_wire(), price: v.1.to_wire() },
        Ok((Wire::from_wire(v.region)?, Wire::from_wire(v.price)?));
}

fn numbered<T: Copy>(field: &'static str, all: &[T], number: u32) -> Result<T, RecordError> {
    all.get(number as usize).copied().ok_or_else(|| bad(field, number))
}

impl Wire for Reach {
    type Msg = w::Reach;
    fn to_wire(&self) -> w::Reach {
        use w::reach::Kind;
        let kind = match self {
            Self::Gateway(None) => Kind::OwnGateway(w::Nothing {}),
            Self::Gateway(Some(service)) => Kind::SharedGateway(service.to_wire()),
            Self::Pods => Kind::Pods(w::Nothing {}),
        };
        w::Reach { kind: Some(kind) }
    }
    fn from_wire(w::Reach { kind }: w::Reach) -> Result<Self, RecordError> {
        use w::reach::Kind;
        Ok(match kind.ok_or_else(|| missing("cluster.reach"))? {
            Kind::OwnGateway(w::Nothing {}) => Self::Gateway(None),
            Kind::SharedGateway(service) => Self::Gateway(Some(Wire::from_wire(service)?)),
            Kind::Pods(w::Nothing {}) => Self::Pods,
        })
    }
}

impl Wire for WorkloadRole {
    type Msg = w::WorkloadRole;
    fn to_wire(&self) -> w::WorkloadRole {
        use w::workload_role::{Kind, Server, Worker};
        let kind = match self {
            Self::Server { service, per_pod, standby } => Kind::Server(Server {
                service: Some(service.to_wire()),
                per_pod: per_pod.0,
                standby: standby.to_wire(),
            }),
            &Self::Worker { replicas, safe_to_run_twice } => Kind::Worker(Worker { replicas, safe_to_run_twice }),
        };
        w::WorkloadRole { kind: Some(kind) }
    }
    fn from_wire(w::WorkloadRole { kind }: w::WorkloadRole) -> Result<Self, RecordError> {
        use w::workload_role::{Kind, Server, Worker};
        Ok(match kind.ok_or_else(|| missing("placement.role"))? {
            Kind::Server(Server { service, per_pod, standby }) => Self::Server {
                service: required("placement.service", service)?,
                per_pod: Wire::from_wire(per_pod)?,
                standby: Wire::from_wire(standby)?,
            },
            Kind::Worker(Worker { replicas, safe_to_run_twice }) => Self::Worker { replicas, safe_to_run_twice },
        })
    }
}

/// Encodes a value that is left out while it is empty, so that fleets without clusters keep their bytes.
pub(crate) fn unless_empty<T: Wire + Default + PartialEq>(value: &T) -> Option<T::Msg> {
    (*value != T::default()).then(|| value.to_wire())
}
