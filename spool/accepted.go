package spool

import (
	"errors"
	"hash/fnv"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The spool records which recipients a customer's server has accepted, so that delivery can tell a
// mistyped address from a server that has lost its users (doc/design/delivery.md).
//
// Records are keyed by a 16-bit hash, which limits each queue to 65,536 records of each kind without
// any pruning. A collision makes an unknown recipient look accepted, or hides a domain's last
// recipient. Both only delay a bounce.

const (
	// AcceptedTTL is how long a recipient counts as accepted after the last delivery.
	AcceptedTTL = 90 * 24 * time.Hour
	// acceptedRefresh is the least time between two updates of a recipient's record.
	acceptedRefresh = 24 * time.Hour
	// acceptedProtocol is the protocol version that introduced these records and Recipient.UnknownSince.
	acceptedProtocol = 14
)

// The kinds of record below acceptedPrefix.
const (
	recipientRecord = 'r' // value: the time of a recent delivery
	domainRecord    = 'd' // value: the time of the last delivery, then its recipient
)

// Acceptance is what earlier deliveries show about a recipient and its domain.
type Acceptance struct {
	Known  bool         // mail for the recipient was delivered within AcceptedTTL
	Last   mail.Address // the domain's most recently accepted recipient, except postmaster and abuse; empty if there is none
	LastAt mail.Time
}

func acceptedKeyPrefix(q QueueName) []byte { return []byte(acceptedPrefix + string(q) + "\x00") }

func acceptedKey(q QueueName, kind byte, name string) []byte {
	h := fnv.New32a()
	h.Write([]byte(name))
	sum := h.Sum32()
	sum ^= sum >> 16
	return append(acceptedKeyPrefix(q), kind, byte(sum>>8), byte(sum))
}

// recipientKey ignores ASCII case and a +tag, because most servers do.
func recipientKey(q QueueName, a mail.Address) []byte {
	local, _, _ := strings.Cut(a.Local(), "+")
	name := []byte(local + "@" + string(a.Domain()))
	for i, c := range name { // not strings.ToLower, whose Unicode tables differ between builds
		if 'A' <= c && c <= 'Z' {
			name[i] += 'a' - 'A'
		}
	}
	return acceptedKey(q, recipientRecord, string(name))
}

// readAccepted returns the time and address in a record. A missing or truncated record has time 0.
func (r Reader) readAccepted(key []byte) (mail.Time, mail.Address, error) {
	v, err := r.R.Get(key)
	if err != nil {
		return 0, "", err
	}
	at, rest, _ := cutU64(v)
	return mail.Time(at), mail.Address(rest), nil
}

// Acceptance returns what the queue's server has accepted for a recipient and its domain.
func (r Reader) Acceptance(q QueueName, to mail.Address, now mail.Time) (Acceptance, error) {
	at, _, err := r.readAccepted(recipientKey(q, to))
	if err != nil {
		return Acceptance{}, err
	}
	a := Acceptance{Known: at != 0 && now.Sub(at) < AcceptedTTL+acceptedRefresh}
	lastAt, last, err := r.readAccepted(acceptedKey(q, domainRecord, string(to.Domain())))
	if last.Domain() == to.Domain() {
		a.Last, a.LastAt = last, lastAt
	}
	return a, err
}

// recordAccepted records a delivery to a customer's server.
func (txn *Txn) recordAccepted(q QueueName, to mail.Address) error {
	if !txn.Since(acceptedProtocol) || !q.IsAccount() || to.IsOffice() {
		return nil
	}
	key := recipientKey(q, to)
	at, _, err := Reader{R: txn.Tx}.readAccepted(key)
	if err == nil && (at == 0 || txn.Now.Sub(at) >= acceptedRefresh) {
		err = txn.Tx.Set(key, appendU64(nil, uint64(txn.Now)))
	}
	return errors.Join(err, txn.Tx.Set(acceptedKey(q, domainRecord, string(to.Domain())), append(appendU64(nil, uint64(txn.Now)), to...)))
}

// deleteAccepted deletes the records of a queue whose account is being removed.
func (txn *Txn) deleteAccepted(q QueueName) error {
	if !txn.Since(acceptedProtocol) {
		return nil
	}
	return kv.DeletePrefix(txn.Tx, acceptedKeyPrefix(q))
}
