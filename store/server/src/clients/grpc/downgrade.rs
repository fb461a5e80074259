//! `Maintenance.Downgrade`: validates a downgrade target by etcd's rules.
//!
//! A downgrade is never started, because this store has no earlier storage format. To move to an older etcd, save a
//! snapshot and restore it there.

use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::downgrade_request::DowngradeAction;
use tonic::Status;

use super::errors::{self, ApiError, status};
use super::translate;
use crate::clients::call::Call;
use crate::process::version;
use crate::replica::handle::Consistency;

/// Major and minor version. Downgrades ignore the patch level.
type Release = (u64, u64);

pub(crate) async fn downgrade(
    call: Call,
    request: pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => validate(&request.version)?,
        Ok(DowngradeAction::Enable) => {
            validate(&request.version)?;
            return Err(errors::no_downgrade());
        }
        Ok(DowngradeAction::Cancel) => return Err(ApiError::NoInflightDowngrade.into()),
        Err(_) => return Err(errors::unknown_action()),
    }
    // A member without a leader does not know what version the cluster has.
    let response = call.handle().members(Consistency::Linearizable).await;
    let header = translate::header(response.map_err(status)?.header);
    Ok(pb::DowngradeResponse {
        header: Some(header),
        version: version::API_VERSION.to_owned(),
    })
}

/// Whether `target` is one minor version below the cluster's.
fn validate(target: &str) -> Result<(), ApiError> {
    let target = release(target).ok_or(ApiError::WrongDowngradeVersionFormat)?;
    let allowed = release(version::CLUSTER_VERSION)
        .and_then(|(major, minor)| Some((major, minor.checked_sub(1)?)));
    if allowed == Some(target) {
        Ok(())
    } else {
        Err(ApiError::InvalidDowngradeTarget)
    }
}

/// Parses `3.6` or `3.6.1`. The latter may have a semver pre-release or build suffix.
fn release(version: &str) -> Option<Release> {
    let number = |text: &str| {
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        digits.then(|| text.parse().ok()).flatten()
    };
    let mut parts = version.splitn(3, '.');
    let (major, minor) = (number(parts.next()?)?, number(parts.next()?)?);
    if let Some(patch) = parts.next() {
        number(patch.split(['-', '+']).next()?)?;
    }
    Some((major, minor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_previous_minor_version_is_a_valid_downgrade_target() {
        use ApiError::{InvalidDowngradeTarget as Invalid, WrongDowngradeVersionFormat as Form};
        for (target, wanted) in [
            ("3.6.0", Ok(())),
            ("3.6", Ok(())),
            ("3.6.5-rc.1+x", Ok(())),
            ("3.7.0", Err(Invalid)),
            ("3.8.0", Err(Invalid)),
            ("3.5.0", Err(Invalid)),
            ("2.6.0", Err(Invalid)),
            ("", Err(Form)),
            ("3", Err(Form)),
            ("v3.6.0", Err(Form)),
            ("3.x", Err(Form)),
            ("3.6.", Err(Form)),
            ("3.6.0.0", Err(Form)),
            ("+3.6", Err(Form)),
            ("99999999999999999999.6", Err(Form)),
        ] {
            assert_eq!(validate(target), wanted, "{target:?}");
        }
    }
}
