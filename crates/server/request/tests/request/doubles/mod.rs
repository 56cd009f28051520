//! Test doubles that run inside the pipeline. Those with a network API are in `holdfast-doubles`.

pub(crate) mod external;
