//! The routes of stored invitations.

use super::entries::{catalog_write, get};
use super::responses::{ACL_DISABLED, INVALID_REQUEST, NOT_FOUND, TRUE};
use crate::call::Method;
use crate::http::acl::invitations::{self, InvitationDefinition};
use crate::http::audit::Target;
use crate::http::openapi::{json, list, one, param, words};
use crate::http::route::Permission::{Read, Write};
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::enrolment::{NewInvitation, WireInvitation, WireMachine};
use lictor_catalog::acl::Resource::Acl;

const INVITATION: Target = Target::Object { kind: "invitation", name_field: "Group", id_field: "ID" };

pub(super) const ROUTES: &[Route] = &[
    get("/v1/acl/invitations", Read(Acl), Catalog, invitations::list)
        .says("The stored invitations; an addition to Consul's API", &[param::READ], list::<WireInvitation>())
        .or(&[ACL_DISABLED]),
    catalog_write(Method::Put, "/v1/acl/invitation", Write(Acl), Body::Json, invitations::create)
        .says("Invites a group or a node; an addition to Consul's API", &[], one::<NewInvitation>())
        .audits_write(INVITATION)
        .reads(json::<InvitationDefinition>())
        .or(&[ACL_DISABLED, words(409, "The servers enrol no agents, or the node is a server."), INVALID_REQUEST]),
    catalog_write(Method::Delete, "/v1/acl/invitation/{id}", Write(Acl), Body::None, invitations::revoke)
        .says("Revokes an invitation; an addition to Consul's API", &[param::MACHINES], TRUE)
        .audits_deletion(INVITATION)
        .or(&[ACL_DISABLED, NOT_FOUND, INVALID_REQUEST]),
    get("/v1/acl/machines", Read(Acl), Catalog, invitations::machines)
        .says(
            "The machines of the stored invitations; an addition to Consul's API",
            &[param::READ],
            list::<WireMachine>(),
        )
        .or(&[ACL_DISABLED]),
];
