package pass

// ForgetEnded makes the ledger forget the ended transactions for which forget returns true, as it does without room.
func (w *MarkerWait) ForgetEnded(forget func(first int64) bool) {
	w.ledger.retain(func(_ int64, t txn) bool { return t.ending == stillOpen || !forget(t.first) })
}
