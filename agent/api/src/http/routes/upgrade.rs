//! The routes below `/v1/operator/upgrade`.

use super::entries::{catalog_write, get};
use crate::call::Method;
use crate::http::openapi::{one, param, words};
use crate::http::operator::upgrade;
use crate::http::properties::Property::Urgent;
use crate::http::route::Permission::{Read, Write};
use crate::http::route::{Body, Route, ServedBy};
use lictor_catalog::acl::Resource::Operator;
use lictor_core::upgrade::{UpgradeOrder, UpgradeStatus};

pub(super) const ROUTES: &[Route] = &[
    get("/v1/operator/upgrade", Read(Operator), ServedBy::Catalog, |context, call, _| {
        upgrade(context, call, UpgradeOrder::Status)
    })
    .says("The feature level, and which releases can still run", &[param::ALLOW_STALE], one::<UpgradeStatus>())
    .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/upgrade/hold", Write(Operator), Body::None, |context, call, _| {
        upgrade(context, call, UpgradeOrder::Hold)
    })
    .says("Keeps the feature level until the upgrade is finished by hand", &[param::DATACENTER], one::<UpgradeStatus>())
    .or(&[words(500, "A server has not confirmed the hold.")])
    .with(&[Urgent]),
    catalog_write(Method::Put, "/v1/operator/upgrade/finish", Write(Operator), Body::None, |context, call, _| {
        upgrade(context, call, UpgradeOrder::Finish)
    })
    .says(
        "Raises the feature level now, after which servers cannot be rolled back",
        &[param::DATACENTER],
        one::<UpgradeStatus>(),
    )
    .or(&[words(500, "A server is not upgraded.")])
    .with(&[Urgent]),
];
