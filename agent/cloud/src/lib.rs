//! Finds the members of a lictor cluster at cloud providers.
