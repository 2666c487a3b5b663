package markerwait

// ForgetEnded makes the ledger forget the ended transactions for which forget returns true, as it does without room.
func (w *Wait) ForgetEnded(forget func(first int64) bool) {
	w.ledger.retain(func(t txnRange) bool { return t.open || !forget(t.first) })
}
