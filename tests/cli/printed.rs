//! Printed commands run as printed.
