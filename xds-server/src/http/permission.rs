//! Decides whether a caller's roles allow an action, and words the refusal.
//!
//! A role can be limited to services. Its holder still reads everything, but may change only this:
//!
//! - drain and restore with `--service`, which also ends a colleague's drain of that service alone;
//! - move the volumes of a workload, if all of its classes belong to those services;
//! - create tokens that allow no more than their own role, and revoke those.
//!
//! A limited admin may also use break-glass for those drains and volumes, and attest their fence. Everything else needs
//! a role for the whole fleet, and is refused with TG-1015. That includes **every change of the configuration**,
//! eviction notices, which skip a drain's checks, and database commands, because Tidegate does not know which services
//! use a database.

use tidegate_api::access::{Principal, service_list};
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code};
use tidegate_domain::{DeploymentName, Fleet};

/// The services that an action can affect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scope {
    /// The action cannot be confined to services, or Tidegate does not know which ones it affects.
    Fleet,
    /// The request could have named a service, and names none.
    EveryService,
    /// Only these. An empty list counts as [`Self::Fleet`], so that a failed lookup grants nothing.
    Services(Vec<String>),
}

impl Scope {
    /// The scope of a drain or restore. It needs no lookup: the controller refuses an endpoint of another service than
    /// the named one, and a restore for one service ends only drains of that service.
    pub(super) fn of_service(service: Option<&str>) -> Self {
        service.map_or(Self::EveryService, |service| Self::Services(vec![service.to_owned()]))
    }

    /// The services of every placement of a workload.
    pub(super) fn of_workload(fleet: &Fleet, workload: &DeploymentName) -> Self {
        let mut services = Vec::new();
        for placement in fleet.kubernetes.placements.iter().filter(|placement| placement.deployment == *workload) {
            for class in &placement.classes {
                let service = fleet.classes[class.at()].service;
                services.push(fleet.services[service.at()].name.to_string());
            }
        }
        services.sort();
        services.dedup();
        Self::Services(services)
    }

    fn services(&self) -> &[String] {
        match self {
            Self::Fleet | Self::EveryService => &[],
            Self::Services(services) => services,
        }
    }
}

/// Fails unless `caller` has at least `role` for everything in `scope`. `what` names the action in the error.
pub(super) fn check(caller: &Principal, role: Role, scope: &Scope, what: &str) -> Result<(), Box<ApiError>> {
    let grants = &caller.grants;
    let services = scope.services();
    let foreign: Vec<&String> = services.iter().filter(|service| !grants.allows_service(role, service)).collect();
    if grants.allows(role) || (!services.is_empty() && foreign.is_empty()) {
        return Ok(());
    }

    let needed = role.as_str();
    let held = format!("the token of `{}` has the role {grants}", caller.subject);
    if !grants.allows_any(role) {
        let why = format!("{what} needs the role {needed}; {held}");
        return Err(Box::new(ApiError::new(Code::Forbidden, why, format!("use a token of role {needed}"))));
    }

    let ask = format!("ask an {needed} who is not limited to services");
    let (affected, remedy) = match scope {
        Scope::EveryService => {
            ("names no service".to_owned(), format!("name one of your services with --service, or {ask}"))
        }
        Scope::Services(_) if !foreign.is_empty() => {
            let foreign = service_list(&foreign);
            (format!("affects {foreign}"), format!("ask an {needed} of {foreign}"))
        }
        Scope::Fleet | Scope::Services(_) => ("can affect any service".to_owned(), ask),
    };
    let why = format!("{what} {affected}, and your role is limited to services: {held}");
    Err(Box::new(ApiError::new(Code::OutsideServices, why, remedy)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::access::{AuthMethod, Grants};

    fn shop_operator() -> Principal {
        Principal {
            subject: "sam".to_owned(),
            user: "sam".to_owned(),
            grants: Grants::limited(Role::Operator, ["shop"]),
            method: AuthMethod::SignIn,
            until: None,
        }
    }

    fn services(names: &[&str]) -> Scope {
        Scope::Services(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn limited_role_needs_every_affected_service() {
        let caller = shop_operator();
        assert!(check(&caller, Role::Operator, &services(&["shop"]), "a move").is_ok());
        let error = check(&caller, Role::Operator, &services(&["cart", "shop"]), "a move").unwrap_err();
        assert!(error.message.starts_with("a move affects `cart`,"), "{error:?}");
        assert!(error.message.contains("operator of `shop`"), "{error:?}");
        assert_eq!(error.remedy, "ask an operator of `cart`");
    }

    #[test]
    fn action_without_services_needs_an_unlimited_role() {
        let caller = shop_operator();
        for scope in [Scope::Fleet, Scope::EveryService, services(&[])] {
            let error = check(&caller, Role::Operator, &scope, "a move").unwrap_err();
            assert_eq!(error.code, Code::OutsideServices.text(), "{scope:?}");
            assert!(check(&caller, Role::Viewer, &scope, "a preview").is_ok(), "{scope:?}");
        }
    }

    #[test]
    fn own_service_still_needs_the_role() {
        let error = check(&shop_operator(), Role::Admin, &services(&["shop"]), "a move").unwrap_err();
        assert_eq!(error.code, Code::Forbidden.text());
    }

    #[test]
    fn workload_belongs_to_the_services_of_its_classes() {
        let (_, files) = tidegate_config::EXAMPLES.iter().find(|(name, _)| *name == "payroll-kubernetes").unwrap();
        let documents = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
        let fleet = tidegate_config::load_documents(documents).map_err(|errors| errors.to_string()).unwrap().fleet;
        let known = &fleet.kubernetes.placements[0].deployment;
        assert_eq!(Scope::of_workload(&fleet, known), services(&["payroll"]));
        let unknown = DeploymentName { namespace: "other".to_owned(), ..known.clone() };
        assert_eq!(Scope::of_workload(&fleet, &unknown), services(&[]));
    }
}
