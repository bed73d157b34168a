//! What a check can find wrong with one block, and what its user should do about that.

use holdfast_blocks::object::ObjectError;
use holdfast_blocks::{BlockError, Flaw};

const ARCHIVE_REMEDY: &str =
    "remove the lifecycle rule that archives, restore the object in the store, and give it a class that can be read";
const UNREADABLE_REMEDY: &str = "check the store and the permission to read, and run this command again. If the store \
                                 has lost the object, put it back from a backup of the bucket; --repair takes it \
                                 from a replica that has it";

/// Why a block cannot be read.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Wrong {
    Flawed(Flaw),
    Archived,
    /// The store answers other requests.
    Unreadable(ObjectError),
}

impl Wrong {
    pub fn why(&self) -> String {
        match self {
            Wrong::Flawed(flaw) => flaw.to_string(),
            Wrong::Archived => "it is archived".to_owned(),
            Wrong::Unreadable(error) => format!("the store cannot read it ({error})"),
        }
    }

    /// None: the bytes are lost. An unreadable object may be whole, so nobody is told to remove its file.
    pub fn remedy(&self) -> Option<&'static str> {
        match self {
            Wrong::Flawed(_) => None,
            Wrong::Archived => Some(ARCHIVE_REMEDY),
            Wrong::Unreadable(_) => Some(UNREADABLE_REMEDY),
        }
    }
}

/// What a look at a block has found. None: it is sound.
pub(super) fn flaw_of(looked: Result<Result<(), Flaw>, BlockError>) -> Result<Option<Wrong>, ObjectError> {
    match looked {
        Ok(Ok(())) => Ok(None),
        Ok(Err(flaw)) | Err(BlockError::Flawed(_, flaw)) => Ok(Some(Wrong::Flawed(flaw))),
        Err(BlockError::Store(error)) if error.is_archived() => Ok(Some(Wrong::Archived)),
        Err(BlockError::Store(error)) => Err(error),
    }
}
