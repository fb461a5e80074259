//! Explains a request that fails for lack of a leader: counts the voters that answer, as `muster status` does.
//! Sends no credentials, because a store without a leader cannot log anybody in.

use std::collections::BTreeSet;
use std::time::Duration;

use store_proto::etcdserverpb::cluster_client::ClusterClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{MemberListRequest, MemberListResponse, StatusRequest};
use tokio::task::JoinSet;
use transport::tls::for_http2;

use crate::connect::Options;
use crate::dial::{Target, tls_config};
use crate::endpoint::Endpoint;

/// 1 s for each of two rounds: a member answers these calls from its memory.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// A line such as `no majority: 1 of 3 members answer`. `None` if a majority or no member answers, or one has a leader.
pub(crate) async fn missing(options: &Options) -> Option<String> {
    let mut answers = ask_all(options.endpoints.clone(), options).await;
    let mut voters = answers.first()?.0.members.clone();
    voters.retain(|member| !member.is_learner);
    let urls = voters.iter().flat_map(|member| &member.client_ur_ls);
    let others = urls.filter_map(|url| Endpoint::parse(url).ok());
    let others = others.filter(|endpoint| !options.endpoints.contains(endpoint));
    let others: Vec<Endpoint> = others.collect();
    answers.extend(ask_all(others, options).await);
    if answers.iter().any(|(_, has_leader)| *has_leader) {
        return None;
    }
    let ids = answers.iter().filter_map(|(list, _)| list.header);
    let ids: BTreeSet<u64> = ids.map(|header| header.member_id).collect();
    let answering = voters.iter().filter(|one| ids.contains(&one.id)).count();
    let all = voters.len();
    (2 * answering <= all)
        .then(|| format!("no majority: {answering} of {all} members answer, so there is no leader"))
}

/// The member list of each endpoint that answers, and whether it knows a leader.
async fn ask_all(endpoints: Vec<Endpoint>, options: &Options) -> Vec<(MemberListResponse, bool)> {
    let mut calls = JoinSet::new();
    for endpoint in endpoints {
        let call = Box::pin(ask(endpoint, options.clone()));
        calls.spawn(tokio::time::timeout(ROUND_TIMEOUT, call));
    }
    let answers = calls.join_all().await.into_iter();
    answers.filter_map(|answer| answer.ok()?).collect()
}

async fn ask(endpoint: Endpoint, options: Options) -> Option<(MemberListResponse, bool)> {
    let target = Target::new(&endpoint, &options).ok()?;
    let tls = match target.secure {
        true => Some(for_http2(tls_config(&options).ok()?.as_ref())),
        false => None,
    };
    let channel = target.connect(&options, tls).await.ok()?;
    let mut cluster = ClusterClient::new(channel.clone());
    let list = cluster
        .member_list(MemberListRequest::default())
        .await
        .ok()?;
    // Some stores show their status only to root.
    let status = MaintenanceClient::new(channel)
        .status(StatusRequest {})
        .await;
    let has_leader = status.is_ok_and(|status| status.get_ref().leader != 0);
    Some((list.into_inner(), has_leader))
}
