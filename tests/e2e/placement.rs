//! Placement of compose services, and planned moves of their instances.
