package spool

import (
	"io"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Reader reads the spool. It sees the newest applied state at each call; wrap a
// kv.Snapshot for one unchanging state over several, but not to read bodies: what
// its rows say of the log does not hold once the log was cut.
type Reader struct {
	R   kv.Reader
	Log body.Log // nil: rows hold all chunks, or nobody asks for a body
}

// Due is one queue that is to be tried.
type Due struct {
	Queue QueueName
	At    mail.Time
	Cause Cause
}

// Each method's errors are those of the disk, or mail.Broken for a row that does
// not decode.
type readerAPI interface {
	// Queue reads one queue's row; ok false: nothing was ever queued there.
	Queue(name QueueName) (q Queue, ok bool, err error)
	// Queues gives all queue rows after a name, in order of name.
	Queues(after QueueName, err *error) iter.Seq[Queue]
	// Message reads one row; ok false: it is not there any more.
	Message(queue QueueName, id mail.ID) (m Message, ok bool, err error)
	// Messages gives a queue's messages after an ID, in order of arrival. A row
	// that does not decode is passed over, and *err then says so at the end.
	Messages(queue QueueName, after mail.ID, err *error) iter.Seq[Message]
	// QueuesContaining gives the queues in which a message stands.
	QueuesContaining(id mail.ID) ([]QueueName, error)
	// Open opens a message as it is sent from its queue: so many bytes as its Size says.
	Open(m *Message) (io.ReadCloser, error)
	// ReadSmall gives a small message whole, with one look at the disk, or nil if only Open can.
	ReadSmall(m *Message) ([]byte, error)
	// OpenBody opens a body, which several queues may share: without the Fields of a message.
	OpenBody(id BodyID) (io.ReadCloser, error)
	// Due gives at most limit queues that are due at now or before, the most
	// overdue first.
	Due(now mail.Time, limit int) ([]Due, error)
	// DueAfter goes on after a row that Due or DueAfter gave.
	DueAfter(after Due, now mail.Time, limit int) ([]Due, error)
	// NextDue is when the next queue is due; 0: none is.
	NextDue() (mail.Time, error)
	// PendingDSNs gives at most limit owed bounces after a key, the oldest first.
	PendingDSNs(after DSNKey, limit int) ([]PendingDSN, error)
	// Trash gives removed and returned messages after one, queue by queue; last those that
	// an older build removed, by ID. Item{Queue: q} stands before the first of q.
	Trash(after Item, err *error) iter.Seq[TrashEntry]
	// Deleted returns the mail that customers have deleted, account by account. Trash omits it.
	Deleted(after Item, err *error) iter.Seq[TrashEntry]
	// QueueTrash gives those of one queue after an ID, in order of arrival.
	QueueTrash(queue QueueName, after mail.ID, err *error) iter.Seq[TrashEntry]
	// TrashByID gives all of a message that is in the trash.
	TrashByID(id mail.ID) ([]TrashEntry, error)
	// Suspensions gives all rules in force.
	Suspensions() ([]Suspension, error)
	// ActiveSuspension gives the rule that stops a queue, or nil.
	ActiveSuspension(queue QueueName, now mail.Time) (*Suspension, error)
	// Problem gives what keeps a queue's server from taking anything; ok false: nothing does.
	Problem(queue QueueName) (t DeliveryProblem, ok bool, err error)
	// Problems gives those of all queues.
	Problems(err *error) iter.Seq[DeliveryProblem]
	// DigestPosition gives up to which message of its quarantine an account was told.
	DigestPosition(queue QueueName) (DigestPosition, error)
	// HasExpired reports whether an Expire at now would find anything.
	HasExpired(now mail.Time) (bool, error)
	// LastSweep is when the last full sweep began.
	LastSweep() (mail.Time, error)
	// CountUnscheduled counts queues with mail that have no next event (B24): 0.
	CountUnscheduled() (int, error)
}

var _ readerAPI = Reader{}
