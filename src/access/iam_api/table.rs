//! The table of IAM actions. Each entry has the name of the action, whether it reads or changes the
//! account, its resource, its parameters and its handler. The policy action is `iam:` and the name.

use quorate_registry::identities::IdentityKind::{Group, Role, User};

use super::actions::tags::Tagged;
use super::actions::{attached, groups, identities, inline, keys, policies, providers, roles};
use super::actions::{summary, tags};
use super::operation::{Handler, Operation, Service, Signed};
use super::resource::Resource::{
    All, KeyHolder, Named, New, NewPolicy, NewProvider, Policy, Provider, Renamed, UserOrCaller,
};

macro_rules! operations {
    ($(
        $name:ident: $mode:ident($resource:expr) [$($parameter:literal),*]
            => $module:ident::$function:ident($($argument:expr),*);
    )*) => {
        /// All IAM actions.
        pub(super) static OPERATIONS: &[Operation] = &[$(Operation {
            name: stringify!($name),
            service: Service::Iam,
            parameters: &[$($parameter),*],
            handler: Handler::Signed(Signed::$mode($resource, |account, call| {
                $module::$function(account, call $(, $argument)*)
            })),
        },)*];
    };
}

operations! {
    GetAccountSummary: Read(All) [] => summary::get();

    CreateUser: Change(New(User)) ["UserName", "Path", "Tags[]"] => identities::create_user();
    GetUser: Read(UserOrCaller) ["UserName"] => identities::get_user();
    UpdateUser: Change(Renamed(User)) ["UserName", "NewUserName", "NewPath"]
        => identities::rename(User);
    DeleteUser: Change(Named(User)) ["UserName"] => identities::delete(User);
    ListUsers: Read(All) ["PathPrefix", "Marker", "MaxItems"] => identities::list(User);

    CreateAccessKey: Change(KeyHolder) ["UserName"] => keys::create();
    UpdateAccessKey: Change(KeyHolder) ["UserName", "AccessKeyId", "Status"] => keys::update();
    DeleteAccessKey: Change(KeyHolder) ["UserName", "AccessKeyId"] => keys::delete();
    ListAccessKeys: Read(UserOrCaller) ["UserName", "Marker", "MaxItems"] => keys::list();

    CreateGroup: Change(New(Group)) ["GroupName", "Path"] => groups::create();
    GetGroup: Read(Named(Group)) ["GroupName", "Marker", "MaxItems"] => groups::get();
    UpdateGroup: Change(Renamed(Group)) ["GroupName", "NewGroupName", "NewPath"]
        => identities::rename(Group);
    DeleteGroup: Change(Named(Group)) ["GroupName"] => identities::delete(Group);
    ListGroups: Read(All) ["PathPrefix", "Marker", "MaxItems"] => identities::list(Group);
    AddUserToGroup: Change(Named(Group)) ["GroupName", "UserName"] => groups::add_user();
    RemoveUserFromGroup: Change(Named(Group)) ["GroupName", "UserName"] => groups::remove_user();
    ListGroupsForUser: Read(Named(User)) ["UserName", "Marker", "MaxItems"]
        => groups::list_for_user();

    CreateRole: Change(New(Role))
        ["RoleName", "Path", "AssumeRolePolicyDocument", "Description", "MaxSessionDuration", "Tags[]"]
        => roles::create();
    GetRole: Read(Named(Role)) ["RoleName"] => roles::get();
    UpdateRole: Change(Named(Role)) ["RoleName", "Description", "MaxSessionDuration"]
        => roles::update();
    UpdateRoleDescription: Change(Named(Role)) ["RoleName", "Description"]
        => roles::update_description();
    UpdateAssumeRolePolicy: Change(Named(Role)) ["RoleName", "PolicyDocument"]
        => roles::update_trust();
    DeleteRole: Change(Named(Role)) ["RoleName"] => identities::delete(Role);
    ListRoles: Read(All) ["PathPrefix", "Marker", "MaxItems"] => identities::list(Role);

    PutUserPolicy: Change(Named(User)) ["UserName", "PolicyName", "PolicyDocument"]
        => inline::put(User);
    GetUserPolicy: Read(Named(User)) ["UserName", "PolicyName"] => inline::get(User);
    DeleteUserPolicy: Change(Named(User)) ["UserName", "PolicyName"] => inline::delete(User);
    ListUserPolicies: Read(Named(User)) ["UserName", "Marker", "MaxItems"] => inline::list(User);
    PutGroupPolicy: Change(Named(Group)) ["GroupName", "PolicyName", "PolicyDocument"]
        => inline::put(Group);
    GetGroupPolicy: Read(Named(Group)) ["GroupName", "PolicyName"] => inline::get(Group);
    DeleteGroupPolicy: Change(Named(Group)) ["GroupName", "PolicyName"] => inline::delete(Group);
    ListGroupPolicies: Read(Named(Group)) ["GroupName", "Marker", "MaxItems"]
        => inline::list(Group);
    PutRolePolicy: Change(Named(Role)) ["RoleName", "PolicyName", "PolicyDocument"]
        => inline::put(Role);
    GetRolePolicy: Read(Named(Role)) ["RoleName", "PolicyName"] => inline::get(Role);
    DeleteRolePolicy: Change(Named(Role)) ["RoleName", "PolicyName"] => inline::delete(Role);
    ListRolePolicies: Read(Named(Role)) ["RoleName", "Marker", "MaxItems"] => inline::list(Role);

    CreatePolicy: Change(NewPolicy) ["PolicyName", "Path", "PolicyDocument", "Description", "Tags[]"]
        => policies::create();
    GetPolicy: Read(Policy) ["PolicyArn"] => policies::get();
    DeletePolicy: Change(Policy) ["PolicyArn"] => policies::delete();
    ListPolicies: Read(All)
        ["Scope", "OnlyAttached", "PathPrefix", "PolicyUsageFilter", "Marker", "MaxItems"]
        => policies::list();
    CreatePolicyVersion: Change(Policy) ["PolicyArn", "PolicyDocument", "SetAsDefault"]
        => policies::create_version();
    GetPolicyVersion: Read(Policy) ["PolicyArn", "VersionId"] => policies::get_version();
    SetDefaultPolicyVersion: Change(Policy) ["PolicyArn", "VersionId"]
        => policies::set_default_version();
    DeletePolicyVersion: Change(Policy) ["PolicyArn", "VersionId"] => policies::delete_version();
    ListPolicyVersions: Read(Policy) ["PolicyArn", "Marker", "MaxItems"]
        => policies::list_versions();

    AttachUserPolicy: Change(Named(User)) ["UserName", "PolicyArn"] => attached::attach(User);
    DetachUserPolicy: Change(Named(User)) ["UserName", "PolicyArn"] => attached::detach(User);
    ListAttachedUserPolicies: Read(Named(User)) ["UserName", "PathPrefix", "Marker", "MaxItems"]
        => attached::list(User);
    AttachGroupPolicy: Change(Named(Group)) ["GroupName", "PolicyArn"] => attached::attach(Group);
    DetachGroupPolicy: Change(Named(Group)) ["GroupName", "PolicyArn"] => attached::detach(Group);
    ListAttachedGroupPolicies: Read(Named(Group)) ["GroupName", "PathPrefix", "Marker", "MaxItems"]
        => attached::list(Group);
    AttachRolePolicy: Change(Named(Role)) ["RoleName", "PolicyArn"] => attached::attach(Role);
    DetachRolePolicy: Change(Named(Role)) ["RoleName", "PolicyArn"] => attached::detach(Role);
    ListAttachedRolePolicies: Read(Named(Role)) ["RoleName", "PathPrefix", "Marker", "MaxItems"]
        => attached::list(Role);
    ListEntitiesForPolicy: Read(Policy)
        ["PolicyArn", "EntityFilter", "PathPrefix", "PolicyUsageFilter", "Marker", "MaxItems"]
        => attached::list_entities();

    CreateOpenIDConnectProvider: Change(NewProvider)
        ["Url", "ClientIDList[]", "ThumbprintList[]", "Tags[]"] => providers::create();
    GetOpenIDConnectProvider: Read(Provider) ["OpenIDConnectProviderArn"] => providers::get();
    DeleteOpenIDConnectProvider: Change(Provider) ["OpenIDConnectProviderArn"]
        => providers::delete();
    ListOpenIDConnectProviders: Read(All) [] => providers::list();
    AddClientIDToOpenIDConnectProvider: Change(Provider) ["OpenIDConnectProviderArn", "ClientID"]
        => providers::add_client_id();
    RemoveClientIDFromOpenIDConnectProvider: Change(Provider)
        ["OpenIDConnectProviderArn", "ClientID"] => providers::remove_client_id();
    UpdateOpenIDConnectProviderThumbprint: Change(Provider)
        ["OpenIDConnectProviderArn", "ThumbprintList[]"] => providers::set_thumbprints();

    TagUser: Change(Named(User)) ["UserName", "Tags[]"] => tags::add(Tagged::Identity(User));
    UntagUser: Change(Named(User)) ["UserName", "TagKeys[]"] => tags::remove(Tagged::Identity(User));
    ListUserTags: Read(Named(User)) ["UserName", "Marker", "MaxItems"]
        => tags::list(Tagged::Identity(User));
    TagRole: Change(Named(Role)) ["RoleName", "Tags[]"] => tags::add(Tagged::Identity(Role));
    UntagRole: Change(Named(Role)) ["RoleName", "TagKeys[]"] => tags::remove(Tagged::Identity(Role));
    ListRoleTags: Read(Named(Role)) ["RoleName", "Marker", "MaxItems"]
        => tags::list(Tagged::Identity(Role));
    TagPolicy: Change(Policy) ["PolicyArn", "Tags[]"] => tags::add(Tagged::Policy);
    UntagPolicy: Change(Policy) ["PolicyArn", "TagKeys[]"] => tags::remove(Tagged::Policy);
    ListPolicyTags: Read(Policy) ["PolicyArn", "Marker", "MaxItems"] => tags::list(Tagged::Policy);
    TagOpenIDConnectProvider: Change(Provider) ["OpenIDConnectProviderArn", "Tags[]"]
        => tags::add(Tagged::Provider);
    UntagOpenIDConnectProvider: Change(Provider) ["OpenIDConnectProviderArn", "TagKeys[]"]
        => tags::remove(Tagged::Provider);
    ListOpenIDConnectProviderTags: Read(Provider) ["OpenIDConnectProviderArn", "Marker", "MaxItems"]
        => tags::list(Tagged::Provider);

    // Quorate has none of these entities. Terraform looks for them before it deletes a user or role.
    ListInstanceProfilesForRole: Read(Named(Role)) ["RoleName", "Marker", "MaxItems"]
        => identities::list_none("InstanceProfiles", Some(Role));
    ListMFADevices: Read(Named(User)) ["UserName", "Marker", "MaxItems"]
        => identities::list_none("MFADevices", Some(User));
    ListVirtualMFADevices: Read(All) ["AssignmentStatus", "Marker", "MaxItems"]
        => identities::list_none("VirtualMFADevices", None);
    ListSSHPublicKeys: Read(Named(User)) ["UserName", "Marker", "MaxItems"]
        => identities::list_none("SSHPublicKeys", Some(User));
    ListSigningCertificates: Read(Named(User)) ["UserName", "Marker", "MaxItems"]
        => identities::list_none("Certificates", Some(User));
    ListServiceSpecificCredentials: Read(Named(User)) ["UserName", "ServiceName", "Marker", "MaxItems"]
        => identities::list_none("ServiceSpecificCredentials", Some(User));
    GetLoginProfile: Read(Named(User)) ["UserName"] => identities::missing_login_profile();
    DeleteLoginProfile: Read(Named(User)) ["UserName"] => identities::missing_login_profile();
}
