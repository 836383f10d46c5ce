package spool

// Flow counts the mail that a command has moved. A message counts once per queue. The counts are not stored;
// package cluster accumulates them.
type Flow struct {
	In          int64 // messages added to queues and mailboxes
	Out         int64 // messages delivered or fetched
	Quarantined int64 // messages added to quarantines
	Rejected    int64 // rejected inbound attempts
}

// Add adds g to f.
func (f *Flow) Add(g Flow) {
	f.In += g.In
	f.Out += g.Out
	f.Quarantined += g.Quarantined
	f.Rejected += g.Rejected
}
