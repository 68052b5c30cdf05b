"""A shop that invoices each order once, and ships a batch once all its orders are invoiced."""
