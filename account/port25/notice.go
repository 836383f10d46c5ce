package port25

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// NoticeKind is what a letter tells.
type NoticeKind string

// To the customer.
const (
	NoticeGranted         NoticeKind = "granted"
	NoticeRefused         NoticeKind = "refused"
	NoticeWithdrawn       NoticeKind = "withdrawn"
	NoticeOpenRelay       NoticeKind = "found"
	NoticeComplaint       NoticeKind = "complained"
	NoticeTestResult      NoticeKind = "tested" // and the block stays
	NoticeProviderComment NoticeKind = "remarked"
	NoticeUnblocked       NoticeKind = "lifted"
	NoticeNoResponse      NoticeKind = "silent" // his deadline has passed
)

// To the provider.
const (
	NoticeRequested     NoticeKind = "requested"
	NoticeUndecided     NoticeKind = "undecided"
	NoticeCustomerReply NoticeKind = "answered"
	NoticeOverdue       NoticeKind = "overdue" // anybody's deadline has passed
)

// IsForProvider reports who gets the letter.
func (k NoticeKind) IsForProvider() bool {
	return k == NoticeRequested || k == NoticeUndecided || k == NoticeCustomerReply || k == NoticeOverdue
}

// maxPendingNotices letters wait in a dossier; the oldest makes room.
const maxPendingNotices = 64

// Notice is one that is owed. Its words are chosen when it is written, from the dossier as it is then.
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

// MarkNotified notes that a letter is written; the same command queues it. mail.NotFound: it was before.
type MarkNotified struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number int        `cbor:"2,keyasint"`
}

// Apply does it.
func (c MarkNotified) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		i := slices.IndexFunc(e.PendingNotices, func(n Notice) bool { return n.Number == c.Number })
		if i < 0 {
			return mail.Fail(mail.NotFound, fmt.Sprintf("notification %d for account %s is not pending", c.Number, c.Login))
		}
		e.PendingNotices = slices.Delete(e.PendingNotices, i, i+1)
		return nil
	})
}
