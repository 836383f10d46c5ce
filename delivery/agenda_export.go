package delivery

// These aliases export the agenda for the simulation tests, which step the state machine and the agenda in one
// goroutine.
type (
	// Agenda decides which due queues are tried next.
	Agenda = agenda
	// AgendaItem is a request for a delivery attempt for one queue.
	AgendaItem = agendaItem
	// AgendaLimits holds the concurrency limits of an Agenda.
	AgendaLimits = agendaLimits
)

// NewAgenda returns an empty agenda.
func NewAgenda(l AgendaLimits) *Agenda { return newAgenda(l, nil) }
