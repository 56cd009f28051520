//! What a conversion produces: items for the server, and omissions for the report.

use crate::Error;
use crate::record::Record;
use crate::view::View;
use serde_json::Value as Json;

/// How the server stores an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A write to the route whose path within the mount is the item's key. A read of that path shows whether the item
    /// exists, and a delete removes it.
    Write,
    /// The import with this name that the mount's kind declares.
    Import(&'static str),
}

/// One thing that moves. Has no `Debug`, because its data is secret.
pub struct Item {
    /// The path of the namespace with a trailing slash; empty for the root namespace.
    pub namespace: String,
    /// The path of the mount with a trailing slash, such as `secret/`, `auth/token/` or `sys/`.
    pub mount: String,
    /// What the report counts it as, in the plural, such as `KV secrets`.
    pub label: &'static str,
    /// How the server stores it.
    pub action: Action,
    /// Identifies it within the mount and the action, in every snapshot. The report shows it, so it is never a credential.
    pub key: String,
    /// The body of the write, or the description for the import. Equal records give equal data.
    pub data: Json,
}

/// Something that the report names.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Remark {
    /// The namespace, the mount, the record and perhaps its field. Never a credential.
    pub what: String,
    /// The reason, and what the operator can do.
    pub why: String,
}

/// Receives the results of a conversion, each item after those that it depends on.
pub trait Sink {
    /// Takes an item.
    ///
    /// # Errors
    /// [`Error::Stopped`] ends the conversion.
    fn item(&mut self, item: Item) -> Result<(), Error>;

    /// Takes something that does not move. The migration is then incomplete.
    fn omit(&mut self, omission: Remark);

    /// Says that the last omission may restrict any client of the mount with this full path.
    fn lose_restriction(&mut self, _mount: &str) {}

    /// Takes something that the operator should know, although nothing is lost.
    fn note(&mut self, note: Remark);
}

/// The results for one mount.
pub(crate) struct Out<'a> {
    sink: &'a mut dyn Sink,
    namespace: String,
    mount: String,
}

impl<'a> Out<'a> {
    pub(crate) fn new(sink: &'a mut dyn Sink, namespace: &str, mount: &str) -> Self {
        Self { sink, namespace: namespace.to_owned(), mount: mount.to_owned() }
    }

    /// The results for another mount of the same namespace.
    pub(crate) fn on(&mut self, mount: &str) -> Out<'_> {
        Out::new(self.sink, &self.namespace, mount)
    }

    /// See [`Action::Write`].
    pub(crate) fn write(
        &mut self,
        label: &'static str,
        path: &str,
        body: Json,
    ) -> Result<(), Error> {
        self.item(label, Action::Write, path, body)
    }

    /// See [`Action::Import`].
    pub(crate) fn import(
        &mut self,
        label: &'static str,
        import: &'static str,
        key: &str,
        data: Json,
    ) -> Result<(), Error> {
        self.item(label, Action::Import(import), key, data)
    }

    /// `what` is relative to the mount.
    pub(crate) fn omit(&mut self, what: &str, why: &str) {
        let omission = self.remark(what, why);
        self.sink.omit(omission);
    }

    pub(crate) fn note(&mut self, what: &str, why: &str) {
        let note = self.remark(what, why);
        self.sink.note(note);
    }

    /// Converts one record. If it is malformed or unsupported, the report names it and the conversion goes on.
    pub(crate) fn attempt(
        &mut self,
        what: &str,
        convert: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        match convert(self) {
            Err(Error::Record(why)) => {
                self.omit(what, &why);
                Ok(())
            }
            result => result,
        }
    }

    /// [`Self::attempt`] for the JSON record with this key, if it exists.
    pub(crate) fn with_record(
        &mut self,
        view: &View<'_>,
        key: &str,
        convert: impl FnOnce(Record, &mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.attempt(key, |out| view.record(key)?.map_or(Ok(()), |record| convert(record, out)))
    }

    /// [`Self::attempt`] for a record without which clients may have more access.
    pub(crate) fn attempt_restriction(
        &mut self,
        what: &str,
        convert: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut is_lost = false;
        self.attempt(what, |out| convert(out).inspect_err(|_| is_lost = true))?;
        if is_lost {
            self.sink.lose_restriction(&format!("{}{}", self.namespace, self.mount));
        }
        Ok(())
    }

    fn item(
        &mut self,
        label: &'static str,
        action: Action,
        key: &str,
        data: Json,
    ) -> Result<(), Error> {
        self.sink.item(Item {
            namespace: self.namespace.clone(),
            mount: self.mount.clone(),
            label,
            action,
            key: key.to_owned(),
            data,
        })
    }

    fn remark(&self, what: &str, why: &str) -> Remark {
        Remark { what: format!("{}{}{what}", self.namespace, self.mount), why: why.to_owned() }
    }
}
