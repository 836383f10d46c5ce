package spool

import (
	"io"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// Reader reads the spool. Each call sees the latest applied state. For a consistent view across calls, set R to a
// kv.Snapshot. Do not read bodies from a snapshot, because its Raft log positions become invalid when the log is
// truncated.
type Reader struct {
	R   kv.Reader
	Log body.Log // may be nil if all chunks are in the state store, or no body is read

	Remote body.Remote // if nil, reading a body in the object store fails temporarily

	HostedName HostedName // needed only for queue lifetimes
}

// HostedName maps a recipient's domain to the customer domain that receives its mail, which differs for a subdomain.
// A nil function maps every domain to itself.
type HostedName func(mail.Domain) mail.Domain

func (f HostedName) of(a mail.Address) mail.Domain {
	if f == nil {
		return a.Domain()
	}
	return f(a.Domain())
}

// Due is an entry in the schedule: when and why a queue is to be tried.
type Due struct {
	Queue QueueName
	At    mail.Time
	Cause Cause
}

// readerAPI summarizes the main methods of Reader. Their errors are either disk errors or, for an undecodable
// record, of kind mail.Broken.
type readerAPI interface {
	// Queue returns a queue's record; ok is false if it has none.
	Queue(name QueueName) (q Queue, ok bool, err error)
	// Queues yields the queue records after a name, sorted by name.
	Queues(after QueueName, err *error) iter.Seq[Queue]
	// Message returns a message's record; ok is false if it is not in the queue.
	Message(queue QueueName, id mail.ID) (m Message, ok bool, err error)
	// Messages yields a queue's messages after an ID, in order of arrival. It skips undecodable records and reports
	// one in *err at the end.
	Messages(queue QueueName, after mail.ID, err *error) iter.Seq[Message]
	// QueuesContaining returns the queues that contain a message.
	QueuesContaining(id mail.ID) ([]QueueName, error)
	// Open opens a message as it is delivered from its queue. The content has m.Size bytes.
	Open(m *Message) (io.ReadCloser, error)
	// ReadSmall returns a whole small message with a single lookup, or nil if the caller must use Open.
	ReadSmall(m *Message) ([]byte, error)
	// OpenBody opens a body, which several queues may share, without any Message.PrependHeaders.
	OpenBody(id BodyID) (io.ReadCloser, error)
	// Due returns at most limit queues that are due at or before now, the most overdue first.
	Due(now mail.Time, limit int) ([]Due, error)
	// Schedule yields the scheduled queues from the position after to the time end, the most overdue first.
	Schedule(after Due, end mail.Time, err *error) iter.Seq[Due]
	// NextDue returns when the next queue is due, or 0 if none is scheduled.
	NextDue() (mail.Time, error)
	// PendingDSNs returns at most limit pending DSNs after a key, oldest message first.
	PendingDSNs(after DSNKey, limit int) ([]PendingDSN, error)
	// Trash yields the removed and bounced messages after an item, by queue, and then the legacy entries by ID.
	// Item{Queue: q} starts at the first entry of q.
	Trash(after Item, err *error) iter.Seq[TrashEntry]
	// Deleted returns the mail that customers have deleted, account by account. Trash omits it.
	Deleted(after Item, err *error) iter.Seq[TrashEntry]
	// QueueTrash yields one queue's trash entries after an ID, in order of arrival.
	QueueTrash(queue QueueName, after mail.ID, err *error) iter.Seq[TrashEntry]
	// TrashByID returns all trash entries of a message.
	TrashByID(id mail.ID) ([]TrashEntry, error)
	// Suspensions returns all stored suspensions.
	Suspensions() ([]Suspension, error)
	// ActiveSuspension returns the suspension that stops a queue, or nil.
	ActiveSuspension(queue QueueName, now mail.Time) (*Suspension, error)
	// Problem returns why a queue's server rejects all mail; ok is false if no problem is recorded.
	Problem(queue QueueName) (t DeliveryProblem, ok bool, err error)
	// Problems yields the delivery problems of all queues.
	Problems(err *error) iter.Seq[DeliveryProblem]
	// DigestPosition returns the last message of a quarantine that a digest has covered.
	DigestPosition(queue QueueName) (DigestPosition, error)
	// HasExpired reports whether an Expire at now would have anything to process.
	HasExpired(now mail.Time) (bool, error)
	// LastSweep returns when the last full sweep began.
	LastSweep() (mail.Time, error)
	// CountUnscheduled counts the queues with mail but no scheduled attempt. It should return 0 (guarantee B24).
	CountUnscheduled() (int, error)
}

var _ readerAPI = Reader{}
