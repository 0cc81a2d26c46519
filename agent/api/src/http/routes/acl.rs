//! The routes of access control.

use super::entries::{agent_put, catalog_write, get};
use super::responses::{ACL_DISABLED, INVALID_REQUEST, NOT_FOUND, TRUE};
use crate::call::Method;
use crate::http::acl;
use crate::http::audit::Target;
use crate::http::openapi::{Other, json, list, one, param, words};
use crate::http::properties::Property::{
    AtPrimary, CopiedRead, CopiedWrite, InConsul, Login, OneAgent, OnlyReads, Routine, SignIn,
};
use crate::http::route::Permission::{Filtered, Open, Own, Read, Write};
use crate::http::route::ServedBy::Catalog;
use crate::http::route::{Body, Route};
use crate::http::wire::{
    WireBinding, WireExpanded, WireMethod, WirePolicy, WirePolicyListed, WireRole, WireTemplate, WireToken,
};
use lictor_bodies::acl::{
    AclQuestion, AgentTokenGiven, AuthMethodDefinition, AuthUrlRequest, BindingRuleDefinition, BootstrapRequest,
    CallbackRequest, LoginRequest, PolicyDefinition, RoleDefinition, TokenDefinition, Variables,
};
use lictor_catalog::acl::Resource;
use std::collections::BTreeMap;

const TOKEN: Target = Target::Object { kind: "acl-token", name_field: "", id_field: "AccessorID" };
const LOGIN_TOKEN: Target = Target::Object { kind: "acl-token", name_field: "AuthMethod", id_field: "AccessorID" };
const POLICY: Target = Target::named("acl-policy");
const ROLE: Target = Target::named("acl-role");
const AUTH_METHOD: Target = Target::Object { kind: "auth-method", name_field: "Name", id_field: "Name" };
const BINDING_RULE: Target = Target::Object { kind: "binding-rule", name_field: "BindName", id_field: "ID" };

const PROVIDER_FAILED: Other = words(500, "The provider is down or misconfigured; the text names it.");

pub(super) const BOOTSTRAP: &[Route] =
    &[catalog_write(Method::Put, "/v1/acl/bootstrap", Open, Body::Json, acl::tokens::bootstrap)
        .says("Creates the bootstrap token, which has all permissions", &[], one::<WireToken<'_>>())
        .audits_write(TOKEN)
        .may_read(json::<Option<BootstrapRequest>>())
        .or(&[ACL_DISABLED, words(403, "ACLs are already bootstrapped."), INVALID_REQUEST])
        .with(&[CopiedWrite])];

pub(super) const ROUTES: &[Route] = &[
    catalog_write(Method::Post, "/v1/acl/login", Open, Body::Json, acl::login::login)
        .says("Exchanges an auth method's credential for a token", &[], one::<WireToken<'_>>())
        .audits_write(LOGIN_TOKEN)
        .reads(json::<LoginRequest>())
        .or(&[ACL_DISABLED, words(403, "There is no such auth method, or its rules grant nothing."), INVALID_REQUEST])
        .with(&[CopiedWrite, Login]),
    catalog_write(Method::Post, "/v1/acl/oidc/auth-url", Open, Body::Json, acl::oidc::auth_url)
        .says("Begins a sign-in, and returns the address for the browser", &[], one::<acl::oidc::AuthUrl>())
        .reads(json::<AuthUrlRequest>())
        .or(&[ACL_DISABLED, words(403, "There is no such auth method."), PROVIDER_FAILED])
        .with(&[OnlyReads, InConsul, SignIn]),
    catalog_write(Method::Post, "/v1/acl/oidc/callback", Open, Body::Json, acl::oidc::callback)
        .says("Exchanges the provider's code for a token", &[], one::<WireToken<'_>>())
        .audits_write(LOGIN_TOKEN)
        .reads(json::<CallbackRequest>())
        .or(&[ACL_DISABLED, words(403, "The sign-in is not valid, or the rules grant nothing."), PROVIDER_FAILED])
        .with(&[CopiedWrite, Login, SignIn]),
    get("/v1/internal/ui/oidc-auth-methods", Open, Catalog, acl::oidc::methods)
        .says("The auth methods by which people sign in", &[param::DATACENTER], list::<acl::oidc::PublicMethod<'_>>())
        .or(&[ACL_DISABLED])
        .with(&[SignIn]),
    catalog_write(Method::Post, "/v1/acl/logout", Filtered, Body::None, acl::login::logout)
        .says("Deletes the caller's token, which must come from a login", &[], TRUE)
        .or(&[ACL_DISABLED])
        .with(&[CopiedWrite]),
    get("/v1/acl/tokens", Read(Resource::Acl), Catalog, acl::tokens::list)
        .says("All tokens", &[param::READ, param::TOKENS, param::HOLDER], list::<WireToken<'_>>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedRead]),
    get("/v1/acl/token/self", Own, Catalog, acl::tokens::own)
        .says("The caller's token", &[], one::<WireToken<'_>>())
        .or(&[ACL_DISABLED])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/token", Write(Resource::Acl), Body::Json, acl::tokens::put)
        .says("Creates a token", &[], one::<WireToken<'_>>())
        .audits_write(TOKEN)
        .reads(json::<TokenDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedWrite]),
    get("/v1/acl/token/{id}", Read(Resource::Acl), Catalog, acl::tokens::get)
        .says(
            "A token",
            &[param::READ, param::EXPANDED, param::HOLDER],
            &[json::<WireToken<'_>>(), json::<WireExpanded<'_>>()],
        )
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/token/{id}", Write(Resource::Acl), Body::Json, acl::tokens::put)
        .says("Updates a token", &[], one::<WireToken<'_>>())
        .audits_write(TOKEN)
        .reads(json::<TokenDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedWrite]),
    catalog_write(Method::Delete, "/v1/acl/token/{id}", Write(Resource::Acl), Body::None, acl::tokens::delete)
        .says("Deletes a token", &[], TRUE)
        .audits_deletion(TOKEN)
        .or(&[ACL_DISABLED, NOT_FOUND, INVALID_REQUEST])
        .with(&[CopiedWrite]),
    catalog_write(Method::Put, "/v1/acl/token/{id}/clone", Write(Resource::Acl), Body::Json, acl::tokens::clone)
        .says("Creates a token with the permissions of another", &[], one::<WireToken<'_>>())
        .audits_write(TOKEN)
        .reads(json::<TokenDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedWrite]),
    get("/v1/acl/policies", Read(Resource::Acl), Catalog, acl::policies::list)
        .says("All policies, without their rules", &[param::READ], list::<WirePolicyListed<'_>>())
        .or(&[ACL_DISABLED])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/policy", Write(Resource::Acl), Body::Json, acl::policies::put)
        .says("Creates a policy", &[], one::<WirePolicy<'_>>())
        .audits_write(POLICY)
        .reads(json::<PolicyDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[AtPrimary, CopiedWrite]),
    get("/v1/acl/policy/name/{name}", Read(Resource::Acl), Catalog, acl::policies::get_named)
        .says("A policy, by its name", &[param::READ], one::<WirePolicy<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[CopiedRead]),
    get("/v1/acl/policy/{id}", Read(Resource::Acl), Catalog, acl::policies::get)
        .says("A policy", &[param::READ], one::<WirePolicy<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/policy/{id}", Write(Resource::Acl), Body::Json, acl::policies::put)
        .says("Replaces a policy", &[], one::<WirePolicy<'_>>())
        .audits_write(POLICY)
        .reads(json::<PolicyDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[AtPrimary, CopiedWrite]),
    catalog_write(Method::Delete, "/v1/acl/policy/{id}", Write(Resource::Acl), Body::None, acl::policies::delete)
        .says("Deletes a policy", &[], TRUE)
        .audits_deletion(POLICY)
        .or(&[ACL_DISABLED, NOT_FOUND, INVALID_REQUEST])
        .with(&[AtPrimary, CopiedWrite]),
    get("/v1/acl/roles", Read(Resource::Acl), Catalog, acl::roles::list)
        .says("All roles", &[param::READ, param::ROLES], list::<WireRole<'_>>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/role", Write(Resource::Acl), Body::Json, acl::roles::put)
        .says("Creates a role", &[], one::<WireRole<'_>>())
        .audits_write(ROLE)
        .reads(json::<RoleDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[AtPrimary, CopiedWrite]),
    get("/v1/acl/role/name/{name}", Read(Resource::Acl), Catalog, acl::roles::get_named)
        .says("A role, by its name", &[param::READ], one::<WireRole<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[CopiedRead]),
    get("/v1/acl/role/{id}", Read(Resource::Acl), Catalog, acl::roles::get)
        .says("A role", &[param::READ], one::<WireRole<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[CopiedRead]),
    catalog_write(Method::Put, "/v1/acl/role/{id}", Write(Resource::Acl), Body::Json, acl::roles::put)
        .says("Replaces a role", &[], one::<WireRole<'_>>())
        .audits_write(ROLE)
        .reads(json::<RoleDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[AtPrimary, CopiedWrite]),
    catalog_write(Method::Delete, "/v1/acl/role/{id}", Write(Resource::Acl), Body::None, acl::roles::delete)
        .says("Deletes a role", &[], TRUE)
        .audits_deletion(ROLE)
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[AtPrimary, CopiedWrite]),
    get("/v1/acl/auth-methods", Read(Resource::Acl), Catalog, acl::methods::list)
        .says("All auth methods, without their configuration", &[param::READ], list::<WireMethod<'_>>())
        .or(&[ACL_DISABLED])
        .with(&[InConsul]),
    catalog_write(Method::Put, "/v1/acl/auth-method", Write(Resource::Acl), Body::Json, acl::methods::put)
        .says("Sets an auth method", &[], one::<WireMethod<'_>>())
        .audits_write(AUTH_METHOD)
        .reads(json::<AuthMethodDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[InConsul]),
    get("/v1/acl/auth-method/{name}", Read(Resource::Acl), Catalog, acl::methods::get)
        .says("An auth method", &[param::READ], one::<WireMethod<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[InConsul]),
    catalog_write(Method::Put, "/v1/acl/auth-method/{name}", Write(Resource::Acl), Body::Json, acl::methods::put)
        .says("Sets the auth method of this name", &[], one::<WireMethod<'_>>())
        .audits_write(AUTH_METHOD)
        .reads(json::<AuthMethodDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[InConsul]),
    catalog_write(Method::Delete, "/v1/acl/auth-method/{name}", Write(Resource::Acl), Body::None, acl::methods::delete)
        .says("Deletes an auth method, with its binding rules and the tokens of its logins", &[], TRUE)
        .audits_deletion(AUTH_METHOD)
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[InConsul]),
    get("/v1/acl/binding-rules", Read(Resource::Acl), Catalog, acl::methods::list_rules)
        .says("All binding rules", &[param::READ, param::RULES], list::<WireBinding<'_>>())
        .or(&[ACL_DISABLED])
        .with(&[InConsul]),
    catalog_write(Method::Put, "/v1/acl/binding-rule", Write(Resource::Acl), Body::Json, acl::methods::put_rule)
        .says("Creates a binding rule", &[], one::<WireBinding<'_>>())
        .audits_write(BINDING_RULE)
        .reads(json::<BindingRuleDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[InConsul]),
    get("/v1/acl/binding-rule/{id}", Read(Resource::Acl), Catalog, acl::methods::get_rule)
        .says("A binding rule", &[param::READ], one::<WireBinding<'_>>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[InConsul]),
    catalog_write(Method::Put, "/v1/acl/binding-rule/{id}", Write(Resource::Acl), Body::Json, acl::methods::put_rule)
        .says("Replaces a binding rule", &[], one::<WireBinding<'_>>())
        .audits_write(BINDING_RULE)
        .reads(json::<BindingRuleDefinition>())
        .or(&[ACL_DISABLED, INVALID_REQUEST])
        .with(&[InConsul]),
    catalog_write(
        Method::Delete,
        "/v1/acl/binding-rule/{id}",
        Write(Resource::Acl),
        Body::None,
        acl::methods::delete_rule,
    )
    .says("Deletes a binding rule", &[], TRUE)
    .audits_deletion(BINDING_RULE)
    .or(&[ACL_DISABLED, NOT_FOUND])
    .with(&[InConsul]),
    get("/v1/acl/templated-policies", Read(Resource::Acl), Catalog, acl::templates::list)
        .says("The templates for policies, by name", &[], one::<BTreeMap<String, WireTemplate>>())
        .or(&[ACL_DISABLED]),
    get("/v1/acl/templated-policy/name/{name}", Read(Resource::Acl), Catalog, acl::templates::get)
        .says("A template for policies", &[], one::<WireTemplate>())
        .or(&[ACL_DISABLED]),
    catalog_write(
        Method::Post,
        "/v1/acl/templated-policy/preview/{name}",
        Read(Resource::Acl),
        Body::Json,
        acl::templates::preview,
    )
    .says("The policy that a template generates", &[], one::<WirePolicy<'_>>())
    .with(&[Routine])
    .reads(json::<Variables>())
    .or(&[ACL_DISABLED])
    .with(&[CopiedWrite]),
    Route {
        method: Method::Post,
        ..agent_put("/v1/internal/acl/authorize", Filtered, Body::Json, acl::rights::authorize)
            .says("Whether the caller's token has each of the listed permissions", &[], list::<acl::rights::Decision>())
            .reads(json::<Vec<AclQuestion>>())
            .or(&[ACL_DISABLED])
            .with(&[Routine])
    },
    get("/v1/acl/why", Filtered, Catalog, acl::rights::why)
        .says(
            "The rule that allows or denies access for a token; an addition to Consul's API",
            &[param::WHY],
            one::<acl::rights::Reason>(),
        )
        .or(&[ACL_DISABLED]),
    agent_put("/v1/agent/token/{name}", Write(Resource::Agent), Body::Json, acl::agent::set)
        .says("Sets one of the agent's tokens", &[], &[])
        .reads(json::<AgentTokenGiven>())
        .or(&[ACL_DISABLED, NOT_FOUND])
        .with(&[OneAgent]),
];
