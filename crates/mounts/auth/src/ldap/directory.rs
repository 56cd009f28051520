//! Asks the directory about a user.

use super::config::Config;
use holdfast_connectors::ldap::{Connection, Entry, Error, Search, escape_dn, escape_filter};
use holdfast_contract::{BoxFuture, Lookup, LookupError, Work, normal_name};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum number of LDAP groups that a login reads per user. A user with more cannot log in.
const GROUPS_MAX: usize = 1500;

/// Maximum number of names of one LDAP entry. A user with more cannot log in.
const NAMES_MAX: usize = 100;
const PRINCIPAL: &str = "userPrincipalName";
const ACCOUNT: &str = "sAMAccountName";

/// Checks a user's password and finds the user's groups.
#[derive(Clone, PartialEq)]
pub(super) struct Ask {
    pub(super) config: Arc<Config>,
    /// Normalised.
    pub(super) username: String,
    /// The name as the user wrote it.
    pub(super) typed: String,
    /// `None` asks only whether the user exists, and for the groups.
    pub(super) password: Option<Zeroizing<String>>,
}

/// What the directory says about a user.
pub(super) struct Found {
    /// Whether the user exists and has this password.
    pub(super) accepted: bool,
    /// The password is correct, but the user has no entry although the settings require one.
    pub(super) lacks_entry: bool,
    /// The name that the login stands for, normalised. The same for all spellings that the directory accepts, if it could
    /// be searched.
    pub(super) name: String,
    /// All names of the user's entry, normalised, including `name`. Other entries can have some of them too.
    pub(super) names: Vec<String>,
    /// Those of `names` whose entity the login may use, in the directory's order, including `name`.
    pub(super) aliases: Vec<String>,
    /// Names of the user's groups, as in the directory.
    pub(super) groups: Vec<String>,
}

impl Lookup for Ask {
    type Answer = Found;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Found, LookupError>> {
        Box::pin(async { self.answer().await.map_err(|why| LookupError::Failed(why.to_string())) })
    }
}

impl Ask {
    async fn answer(&self) -> Result<Found, Error> {
        let config = &*self.config;
        let mut directory = Connection::open(&config.server()).await?;
        let searches = config.searches_before_bind() || self.password.is_none();
        let mut entry = None;
        if searches {
            self.become_account(&mut directory).await?;
            entry = self.find_user(&mut directory, &self.username).await?;
        }
        let mut accepted = entry.is_some() || !searches;
        let mut dn = entry.as_ref().map_or_else(|| self.bind_name(), |entry| entry.dn.clone());
        if let Some(password) = &self.password {
            // Unknown users cost a bind, too.
            accepted &= directory.bind(&dn, password).await?;
        }
        if accepted && entry.is_none() {
            entry = self.find_self(&mut directory, &dn).await?;
            dn = entry.as_ref().map_or(dn, |entry| entry.dn.clone());
        }
        let lacks_entry = accepted && entry.is_none() && config.requires_entry();
        accepted &= !lacks_entry;
        let name = self.name(entry.as_ref());
        let spellings = entry.as_ref().map_or_else(Vec::new, |entry| self.spellings(entry));
        if accepted && spellings.len() > NAMES_MAX {
            return Err(Error::TooMany);
        }
        let mut names: Vec<String> =
            spellings.iter().take(NAMES_MAX).map(|one| normal_name(one)).collect();
        if !names.contains(&name) {
            names.insert(0, name.clone());
        }
        let mut own = vec![self.username.clone()];
        // A renewal must find the groups that its login has found.
        if accepted && config.searches_before_bind() && names.len() > 1 {
            own.extend(self.other_login_names(&mut directory, &dn, &names).await?);
        }
        let mut groups = Vec::new();
        if accepted && !config.groupdn.is_empty() {
            if config.anonymous_group_search {
                directory.become_anonymous().await?;
            } else if self.config.has_account() {
                self.become_account(&mut directory).await?;
            }
            // `memberUid` distinguishes case. If `userattr` does not have the name, only the user knows the spelling.
            let is_known = spellings.iter().any(|one| normal_name(one) == self.username);
            let unknown = (!is_known).then_some(&self.typed);
            let spelled = spellings.iter().filter(|one| own.contains(&normal_name(one)));
            let members: Vec<&String> = own.iter().chain(spelled).chain(unknown).collect();
            groups = self.find_groups(&mut directory, &dn, &members).await?;
        }
        // A failed login only counts toward a lockout, which all names share.
        let may_use = |other: &&String| {
            **other == name || !config.username_as_alias && (!accepted || own.contains(*other))
        };
        Ok(Found {
            accepted,
            lacks_entry,
            aliases: names.iter().filter(may_use).cloned().collect(),
            name,
            names,
            groups,
        })
    }

    /// Continues with the account for searches or, if there is none, without one.
    async fn become_account(&self, directory: &mut Connection) -> Result<(), Error> {
        if !self.config.has_account() {
            return directory.become_anonymous().await;
        }
        // An interrupted rotation may have set the next password.
        for password in [&self.config.bindpass, &self.config.next_bindpass] {
            if directory.bind(&self.config.binddn, password).await? {
                return Ok(());
            }
        }
        Err(Error::Account)
    }

    /// The name with which a user authenticates who was not searched for.
    fn bind_name(&self) -> String {
        let Config { upndomain, userattr, userdn, .. } = &*self.config;
        if upndomain.is_empty() {
            return format!("{userattr}={},{userdn}", escape_dn(self.username.as_str()));
        }
        format!("{}@{upndomain}", self.username)
    }

    /// The further names that lead to this entry and no other, so that the user could log in with them anyway. A name that
    /// the entry merely has, such as a shared `cn`, must not give it the entity or the groups of somebody else.
    async fn other_login_names(
        &self,
        directory: &mut Connection,
        dn: &str,
        names: &[String],
    ) -> Result<Vec<String>, Error> {
        if self.config.has_account() {
            self.become_account(directory).await?;
        }
        let mut own = Vec::new();
        for name in names.iter().filter(|name| **name != self.username) {
            match self.find_user(directory, name).await {
                Ok(Some(entry)) if entry.dn == dn => own.push(name.clone()),
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(own)
    }

    /// The names of an entry as the directory spells them. Active Directory accepts two before the UPN's domain.
    fn spellings(&self, entry: &Entry) -> Vec<String> {
        let config = &self.config;
        if config.upndomain.is_empty() || config.has_vault_names {
            return entry.texts(&config.userattr).map(str::to_owned).collect();
        }
        let principals = entry
            .texts(PRINCIPAL)
            .filter_map(|name| name.rsplit_once('@'))
            .filter(|(_, domain)| domain.eq_ignore_ascii_case(&config.upndomain));
        principals.map(|(name, _)| name).chain(entry.texts(ACCOUNT)).map(str::to_owned).collect()
    }

    /// The entry of a user. There is none if the filter matches several.
    async fn find_user(
        &self,
        directory: &mut Connection,
        name: &str,
    ) -> Result<Option<Entry>, Error> {
        let filter = self.config.user_filter(&escape_filter(name));
        let attributes = [self.config.userattr.as_str(), PRINCIPAL, ACCOUNT];
        let wanted = if self.config.upndomain.is_empty() { 1 } else { attributes.len() };
        let search = Search {
            base_dn: &self.config.userdn,
            filter: &filter.ok_or(Error::Filter)?,
            attributes: &attributes[..wanted],
            limit: 1,
            aliases: &self.config.dereference_aliases,
            ..Search::default()
        };
        match directory.search(&search).await {
            Ok(mut entries) => Ok(entries.pop()),
            Err(Error::TooMany) => Ok(None),
            Err(why) => Err(why),
        }
    }

    /// The entry of the user who has just authenticated, if it is readable.
    async fn find_self(
        &self,
        directory: &mut Connection,
        dn: &str,
    ) -> Result<Option<Entry>, Error> {
        if !self.config.upndomain.is_empty() {
            return self.find_user(directory, &self.username).await;
        }
        let search = Search {
            base_dn: dn,
            only_base: true,
            filter: "(objectClass=*)",
            attributes: &[&self.config.userattr],
            limit: 1,
            ..Search::default()
        };
        match directory.search(&search).await {
            Ok(mut entries) => Ok(entries.pop()),
            Err(Error::Refused(_)) => Ok(None),
            Err(why) => Err(why),
        }
    }

    /// The directory ignores more differences between names than case. Its own spelling gives each user one identity and
    /// one count of failed logins.
    fn name(&self, entry: Option<&Entry>) -> String {
        let config = &self.config;
        let typed =
            config.username_as_alias || !(config.upndomain.is_empty() || config.has_vault_names);
        let Some(entry) = entry.filter(|_| !typed) else {
            return self.username.clone();
        };
        let names: Vec<String> = entry.texts(&self.config.userattr).map(normal_name).collect();
        if let Some(first) = names.first().filter(|_| config.has_vault_names) {
            return first.clone();
        }
        if names.contains(&self.username) {
            return self.username.clone();
        }
        names.into_iter().min().unwrap_or_else(|| self.username.clone())
    }

    /// The groups that name the entry, or one of `members`.
    async fn find_groups(
        &self,
        directory: &mut Connection,
        dn: &str,
        members: &[&String],
    ) -> Result<Vec<String>, Error> {
        let mut filters = BTreeSet::new();
        if self.config.use_token_groups {
            filters.insert(self.token_groups(directory, dn).await?);
        } else {
            let dn = escape_filter(dn);
            filters.extend(
                members
                    .iter()
                    .map(|name| self.config.group_filter(&dn, &escape_filter(name.as_str()))),
            );
        }
        let mut groups = BTreeSet::new();
        for filter in filters {
            groups.extend(self.search_groups(directory, &filter.ok_or(Error::Filter)?).await?);
            if groups.len() > GROUPS_MAX {
                return Err(Error::TooMany);
            }
        }
        Ok(Vec::from_iter(groups))
    }

    async fn search_groups(
        &self,
        directory: &mut Connection,
        filter: &str,
    ) -> Result<Vec<String>, Error> {
        let attribute = self.config.groupattr.as_str();
        let search = Search {
            base_dn: &self.config.groupdn,
            filter,
            attributes: &[attribute],
            limit: GROUPS_MAX,
            page_size: self.config.max_page_size,
            aliases: &self.config.dereference_aliases,
            ..Search::default()
        };
        let of_dn = |dn: &str| {
            if self.config.use_pre111_group_cn_behavior && !dn.trim_start().starts_with("CN") {
                return dn.to_owned();
            }
            common_name(dn)
        };
        let mut groups = Vec::new();
        for entry in directory.search(&search).await? {
            // `cn` contains plain names. Other attributes, such as `memberOf`, can contain names of entries.
            let plain = attribute.eq_ignore_ascii_case("cn");
            let name = |text: &str| {
                if plain { text.to_owned() } else { of_dn(text) }
            };
            let known = groups.len();
            groups.extend(entry.texts(attribute).map(name));
            if groups.len() == known {
                groups.push(of_dn(&entry.dn));
            }
        }
        Ok(groups)
    }

    /// A filter for the groups in Active Directory's `tokenGroups`.
    async fn token_groups(
        &self,
        directory: &mut Connection,
        dn: &str,
    ) -> Result<Option<String>, Error> {
        let search = Search {
            base_dn: dn,
            only_base: true,
            filter: "(objectClass=*)",
            attributes: &["tokenGroups"],
            limit: 1,
            ..Search::default()
        };
        let found = directory.search(&search).await?;
        // Matches nothing by itself.
        let mut filter = "(|(!(objectClass=*))".to_owned();
        let ids = found.iter().flat_map(|entry| entry.values("tokenGroups"));
        for id in ids.take(GROUPS_MAX + 1) {
            filter.push_str("(objectSid=");
            for byte in id {
                let _never_fails = write!(filter, "\\{byte:02x}");
            }
            filter.push(')');
        }
        Ok(Some(filter + ")"))
    }
}

/// The common name at the start of an entry's name; any other text itself.
fn common_name(text: &str) -> String {
    let Some((kind, rest)) = text.split_once('=') else {
        return text.to_owned();
    };
    if !kind.trim().eq_ignore_ascii_case("cn") {
        return text.to_owned();
    }
    let mut name = Vec::new();
    let mut bytes = rest.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b',' | b'+' => break,
            b'\\' => {
                let next = bytes.next().unwrap_or(b'\\');
                let digit = |byte: u8| {
                    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
                };
                let low = bytes.clone().next().and_then(digit);
                match (digit(next), low) {
                    (Some(high), Some(low)) => {
                        bytes.next();
                        name.push(high * 16 + low);
                    }
                    _ => name.push(next),
                }
            }
            _ => name.push(byte),
        }
    }
    String::from_utf8_lossy(&name).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::common_name;

    #[test]
    fn common_names_of_groups_are_unescaped() {
        for (text, expected) in [
            ("CN=Admins,OU=Groups,DC=example", "Admins"),
            ("cn=a\\, b\\2Bc\\c3\\a9,dc=x", "a, b+c\u{e9}"),
            ("ou=cn=admins,dc=x", "ou=cn=admins,dc=x"),
            ("plain", "plain"),
        ] {
            assert_eq!(common_name(text), expected);
        }
    }
}
