//! The parameter `other_topics`, for brokers that delete a message when it is acknowledged.

/// What a worker does with a message that no subscriber of the queue takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum OtherTopics {
    #[default]
    Keep,
    Drop,
}

impl OtherTopics {
    pub(crate) fn parse(value: Option<&str>) -> Result<Self, String> {
        match value {
            None | Some("keep") => Ok(Self::Keep),
            Some("drop") => Ok(Self::Drop),
            Some(_) => Err("`other_topics` is neither `keep` nor `drop`".to_owned()),
        }
    }

    pub(crate) fn are_kept(self) -> bool {
        self == Self::Keep
    }
}
