package spool

// Flow is how much mail a command has moved. A message counts once for each queue, as it does
// there. It stands in no row: package cluster adds it up.
type Flow struct {
	In          int64 // into queues and mailboxes
	Out         int64 // handed to the servers that it is for
	Quarantined int64 // into quarantines
	Rejected    int64 // attempts that were refused
}

// Add adds g to f.
func (f *Flow) Add(g Flow) {
	f.In += g.In
	f.Out += g.Out
	f.Quarantined += g.Quarantined
	f.Rejected += g.Rejected
}
