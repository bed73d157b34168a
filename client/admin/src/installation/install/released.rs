//! The forms of version 0.7, which take no options.

use super::{Guest, Init, InitAll, Invitation, Invite, Join, Layout, Revoke, Services, Work};
use crate::Operator;
use crate::operator::Unattended;

pub fn init<'a>(
    layout: &'a Layout,
    init: &'a Init,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    super::init_volumes(layout, std::slice::from_ref(init), InitAll::default(), services, operator)
}

pub fn invite<'a>(layout: &'a Layout, guest: &'a Guest, operator: &'a dyn Operator) -> Work<'a, Invitation> {
    super::invite_with(layout, guest, Invite { lifetime_s: Some(0), is_for_old_version: true }, operator)
}

pub fn revoke<'a>(layout: &'a Layout, guest: &'a Guest) -> Work<'a> {
    super::revoke_with(layout, guest, Revoke::default(), &Unattended)
}

pub fn join<'a>(
    layout: &'a Layout,
    invitation: &'a Invitation,
    services: &'a mut dyn Services,
    operator: &'a dyn Operator,
) -> Work<'a> {
    super::join_with(layout, invitation, Join::default(), services, operator)
}
