package port25

import (
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// NoticeKind is the type of a Notice.
type NoticeKind string

// Notices to the customer.
const (
	NoticeGranted         NoticeKind = "granted"
	NoticeRefused         NoticeKind = "refused"
	NoticeWithdrawn       NoticeKind = "withdrawn"
	NoticeOpenRelay       NoticeKind = "found"
	NoticeComplaint       NoticeKind = "complained"
	NoticeTestResult      NoticeKind = "tested" // a test finished without lifting the block
	NoticeProviderComment NoticeKind = "remarked"
	NoticeUnblocked       NoticeKind = "lifted"
	NoticeNoResponse      NoticeKind = "silent"   // the customer's deadline has passed
	NoticeQuestion        NoticeKind = "question" // more information is needed about a request
	NoticeListed          NoticeKind = "listed"
	NoticeLineClosed      NoticeKind = "line-closed"
	NoticeLineReopened    NoticeKind = "line-reopened"
)

// Notices to the provider.
const (
	NoticeRequested        NoticeKind = "requested"
	NoticeUndecided        NoticeKind = "undecided"
	NoticeCustomerReply    NoticeKind = "answered"
	NoticeOverdue          NoticeKind = "overdue" // either party's deadline has passed
	NoticeQuestionAnswered NoticeKind = "question-answered"
	NoticeAutoClosed       NoticeKind = "auto-closed" // a line was closed without an operator
)

// IsForProvider reports whether the notice goes to the provider rather than to the customer.
func (k NoticeKind) IsForProvider() bool {
	return k == NoticeRequested || k == NoticeUndecided || k == NoticeCustomerReply || k == NoticeOverdue ||
		k == NoticeQuestionAnswered || k == NoticeAutoClosed
}

// maxPendingNotices limits Record.PendingNotices. The oldest notice is dropped first.
const maxPendingNotices = 64

// Notice is a pending notice. Its text is composed when it is sent, from the Record at that time.
type Notice struct {
	Number  int        `cbor:"1,keyasint"`
	Kind    NoticeKind `cbor:"2,keyasint"`
	Address netip.Addr `cbor:"3,keyasint,omitempty"`
	Case    int        `cbor:"4,keyasint,omitempty"`
}

func (e *editor) queueNotice(n Notice) {
	e.PendingNotices = slices.DeleteFunc(e.PendingNotices, func(o Notice) bool { return o.Kind == n.Kind && o.Address == n.Address && o.Case == n.Case })
	e.LastNoticeNumber++
	n.Number = e.LastNoticeNumber
	e.PendingNotices = append(e.PendingNotices[max(0, len(e.PendingNotices)-maxPendingNotices+1):], n)
}

// MarkNotified removes a notice from the pending list. The same transaction queues the message.
type MarkNotified struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number int        `cbor:"2,keyasint"`
}

// Apply implements Command. It returns mail.NotFound if the notice is no longer pending.
func (c MarkNotified) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		i := slices.IndexFunc(e.PendingNotices, func(n Notice) bool { return n.Number == c.Number })
		if i < 0 {
			return mail.Failf(mail.NotFound, "notification %d for account %s is not pending", c.Number, c.Login)
		}
		e.PendingNotices = slices.Delete(e.PendingNotices, i, i+1)
		return nil
	})
}
