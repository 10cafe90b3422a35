//! Fuzz target for the form bodies of IAM and STS requests.

use super::operation::Operation;
use super::page::Page;
use super::params::Params;
use super::sts::split_arn;
use super::xml::Xml;
use quorate_fuzz::Target;
use quorate_network::signature::Query;

const BODIES: [&str; 4] = [
    "Action=CreateUser&Version=2010-05-08&UserName=a&Tags.member.1.Key=k&Tags.member.1.Value=v+1",
    "Action=ListUsers&PathPrefix=%2Fteam%2F&MaxItems=1&Marker=Yg",
    "Action=UntagRole&RoleName=r&TagKeys.member.1=a&TagKeys.member.2=b",
    "Action=AssumeRole&RoleArn=arn%3Aaws%3Aiam%3A%3A123456789012%3Arole%2Fa&Policy=%7B%7D",
];

const DICTIONARY: [&str; 12] =
    ["%", "%00", "%ff", "%3C", "&", "=", "+", ".member.", ".Key", "0", "4294967296", "é"];

#[test]
fn forms() {
    Target::text("IAM and STS forms", BODIES.map(str::to_owned), DICTIONARY).run(|input| {
        let Ok(params) = Params::parse(&Query::default(), input) else {
            return "undecodable".to_owned();
        };
        let supported = Operation::find(&params)
            .map(|operation| params.check_supported(operation.parameters).is_ok())
            .map_err(|error| error.code);
        let lists = (params.list("TagKeys").is_ok(), params.tags("Tags").is_ok());
        let is_paged = Page::select(&params, [("a".to_owned(), ())]).is_ok();
        let has_arn = params.get("RoleArn").and_then(split_arn).is_some();
        let echoed = Xml::new().text("A", params.get("UserName").unwrap_or_default()).into_string();
        assert_eq!(echoed.matches('<').count(), 2, "{echoed}");
        format!("{supported:?} {lists:?} {is_paged} {has_arn}")
    });
}
