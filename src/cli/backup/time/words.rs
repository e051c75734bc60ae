//! Sorts the words of a time into its date, its time of day and its zones, in whatever order they
//! come. Any word that is neither of the first two counts as a zone, so no zone is overlooked.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime;

const DATE_FORMATS: [&str; 9] = [
    "%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y", "%d/%b/%Y", "%d-%b-%Y", "%d %b %Y", "%d %B %Y", "%b %d %Y",
    "%B %d %Y",
];
const TIME_FORMATS: [&str; 5] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S%.f%p", "%I:%M%p", "%I%p"];

/// The parts of a time, in upper case.
#[derive(Debug, Default)]
pub(super) struct Words {
    weekday: Option<String>,
    date: Vec<String>,
    time: Option<Time>,
    pub(super) zones: Vec<String>,
}

impl Words {
    pub(super) fn of(text: &str) -> Option<Self> {
        let text = text.to_ascii_uppercase().replace("A.M.", "AM").replace("P.M.", "PM");
        let text = text.replace(['(', ')', '[', ']', '"'], " ");
        let mut rest = text.split_whitespace().map(|word| word.trim_end_matches(',')).peekable();
        let mut words = Self::default();
        while let Some(word) = rest.next() {
            let half_of_day = rest.next_if(|next| matches!(*next, "AM" | "PM")).unwrap_or("");
            words.add(&format!("{word}{half_of_day}"))?;
        }
        (words.time.is_some() || !words.date.is_empty()).then_some(words)
    }

    /// The date and time that the words name on the day `today`.
    pub(super) fn civil(&self, today: Date) -> Option<DateTime> {
        let parse =
            |text: &str| DATE_FORMATS.iter().find_map(|format| Date::strptime(format, text).ok());
        let date = match self.date.join(" ").as_str() {
            "" | "TODAY" => today,
            "YESTERDAY" => today.yesterday().ok()?,
            // Logs may leave out the year.
            day if self.date.len() == 2 => [today.year(), today.year() - 1]
                .into_iter()
                .find_map(|year| parse(&format!("{day} {year}")).filter(|&date| date <= today))?,
            day => parse(day)?,
        };
        let weekday = date.strftime("%A").to_string().to_ascii_uppercase();
        let agrees = self.weekday.as_deref().is_none_or(|named| weekday.starts_with(named));
        agrees.then(|| date.to_datetime(self.time.unwrap_or(Time::midnight())))
    }

    fn add(&mut self, word: &str) -> Option<()> {
        let is = |format: &str| strtime::parse(format, word).is_ok();
        if word.starts_with(|first: char| first.is_ascii_digit()) {
            return self.add_numeric(word);
        } else if self.weekday.is_none() && (is("%a") || is("%A")) {
            self.weekday = Some(word.to_owned());
        } else if matches!(word, "TODAY" | "YESTERDAY") || is("%b") || is("%B") {
            self.date.push(word.to_owned());
        } else if !matches!(word, "AT" | "") {
            self.zones.push(word.to_owned());
        }
        Some(())
    }

    /// Takes a date, a time of day, or both in one word.
    fn add_numeric(&mut self, word: &str) -> Option<()> {
        let compact =
            word.get(..15).and_then(|start| DateTime::strptime("%Y%m%dT%H%M%S", start).ok());
        if let Some(start) = compact {
            self.date.push(start.date().to_string());
            return self.add_time(&format!("{}{}", start.time(), &word[15..]));
        }
        let Some(colon) = word.find(':') else {
            if word.ends_with("AM") || word.ends_with("PM") {
                return self.add_time(word);
            }
            self.zones.extend(word.ends_with('Z').then(|| String::from("Z")));
            let day =
                ["ST", "ND", "RD", "TH", "Z"].into_iter().find_map(|end| word.strip_suffix(end));
            self.date.push(day.unwrap_or(word).to_owned());
            return Some(());
        };
        let before_digits = word[..colon].trim_end_matches(|last: char| last.is_ascii_digit());
        if before_digits.is_empty() {
            return self.add_time(word);
        }
        // The access logs of web servers have a colon between the date and the time.
        let end = before_digits.strip_suffix(['T', '_']).map_or(colon, str::len);
        self.date.push(word[..end].to_owned());
        self.add_time(&word[end + 1..])
    }

    /// Takes a time of day, which a zone may follow directly.
    fn add_time(&mut self, word: &str) -> Option<()> {
        let rest =
            word.trim_start_matches(|next: char| next.is_ascii_digit() || ":.,".contains(next));
        let zone = rest.strip_prefix("AM").or_else(|| rest.strip_prefix("PM")).unwrap_or(rest);
        let text = word.strip_suffix(zone)?.replace(',', ".");
        let time = TIME_FORMATS.iter().find_map(|format| Time::strptime(format, &text).ok())?;
        self.zones.extend((!zone.is_empty()).then(|| zone.to_owned()));
        self.time.replace(time).is_none().then_some(())
    }
}
