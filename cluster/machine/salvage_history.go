package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// The history is stored in files of its own, so it survives the loss of all other records of a message.

// historyPageSize is how many history entries a salvage reads at once.
const historyPageSize = 1000

// findInHistory returns the messages that may be queued according to the history, except the known ones. The history is
// expendable, so an error only ends the search.
func (s *Salvage) findInHistory(known func(spool.Item) bool) (items []spool.Item) {
	for _, state := range []history.State{history.StateWaiting, history.StateQuarantined} {
		for page := (history.Page{More: true}); page.More; {
			var err error
			if page, err = (history.Reader{R: s.Tx}).Search(&history.Query{AllAccounts: true, State: state}, page.Next, historyPageSize); err != nil {
				break
			}
			for _, e := range page.Entries {
				if missing := slices.DeleteFunc(s.guessQueues(&e), known); len(missing) > 0 {
					items = append(items, slices.DeleteFunc(s.loggedQueues(&e, missing), known)...)
				}
			}
		}
	}
	return items
}

// guessQueues returns an Item for each queue to which the recipients of a history entry would be routed.
func (s *Salvage) guessQueues(e *history.Entry) (items []spool.Item) {
	for _, to := range e.To {
		it := spool.Item{Queue: spool.OutboundQueue(to.Domain()), ID: e.AttemptID.ID}
		dest, _ := directory.Reader{R: s.Tx}.Lookup(to)
		if dest.Kind == directory.Unknown { // the provider's domains are not in the state
			dest, _ = directory.Reader{R: s.Tx, ProviderDomains: []mail.Domain{to.Domain()}}.Lookup(to)
		}
		if !e.Outbound && dest.Account != nil && dest.Account.Login == e.Login {
			it.Queue = spool.InboundQueue(e.Login, dest.InMailbox())
		}
		if !slices.Contains(items, it) {
			items = append(items, it)
		}
	}
	return items
}

// loggedQueues returns an Item for each queue in which the message's log entry stored it, considering only the
// account's queues and outbound queues. It returns guesses if the log no longer has the entry.
func (s *Salvage) loggedQueues(e *history.Entry, guesses []spool.Item) (items []spool.Item) {
	if r, ok := s.reapplyEntry(guesses[0]); ok {
		queues, _ := r.QueuesContaining(e.AttemptID.ID)
		for _, q := range queues {
			if q.IsOutbound() || q.Login() == e.Login {
				items = append(items, spool.Item{Queue: q, ID: e.AttemptID.ID})
			}
		}
	}
	if len(items) == 0 {
		return guesses
	}
	return items
}
