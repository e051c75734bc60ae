//! A node's site in released types. [`Role`], [`Hello`] and [`Settings`] have only a zone, so the
//! site is a prefix of that. A zone without one belongs to the site `default`.

use crate::cluster::{Hello, Role, SITE_DEFAULT, Settings};

/// Separates the site from the zone: the ASCII unit separator.
const SEPARATOR: char = '\u{1f}';

/// The zone string of a node in `zone` of `site`.
pub fn qualified_zone(site: &str, zone: &str) -> String {
    if site == SITE_DEFAULT { zone.to_owned() } else { format!("{site}{SEPARATOR}{zone}") }
}

/// The site and the zone that a zone string names.
pub fn split_zone(qualified: &str) -> (&str, &str) {
    qualified.split_once(SEPARATOR).unwrap_or((SITE_DEFAULT, qualified))
}

#[easy_ext::ext(RoleExt)]
pub impl Role {
    /// The name of the member's site.
    fn site(&self) -> &str {
        split_zone(&self.zone).0
    }

    /// The member's zone within its site.
    fn zone_in_site(&self) -> &str {
        split_zone(&self.zone).1
    }
}

impl Hello {
    pub(crate) fn site(&self) -> &str {
        split_zone(&self.zone).0
    }
}

impl Settings {
    pub(crate) fn site(&self) -> &str {
        split_zone(&self.zone).0
    }
}
