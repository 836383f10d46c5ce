package forwarder

import (
	"crypto/sha256"
	"fmt"
	"io"
	"sync"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	maxInventories = 1 << 15     // more than an account has queues
	inventoryIdle  = time.Minute // after which an unused inventory is dropped
)

type digest [sha256.Size]byte

// digestOf identifies a message by its recipients and content. A move and a restore change its ID and arrival time.
func digestOf(to []mail.Recipient, headers string, body io.Reader) (digest, error) {
	h := sha256.New()
	for _, r := range to {
		fmt.Fprintf(h, "%q", r.Address)
	}
	fmt.Fprintf(h, " %q", headers)
	_, err := io.Copy(h, body)
	return digest(h.Sum(nil)), err
}

// inventory is the mail that was in a queue when a source began to resend its copy.
type inventory struct {
	expiry *time.Timer

	mu      sync.Mutex          // guards the fields below
	unread  map[int64][]mail.ID // by the size of the body; nil until the queue has been listed
	digests map[digest]bool     // of the other messages
}

// inventoryKey names a queue during one resend.
type inventoryKey struct {
	move   move.ID
	opened mail.Time
	queue  spool.QueueName
}

// inventories caches each inventory while it is in use, so that a resend reads a queue only once. The zero value is
// ready for use.
type inventories struct {
	mu    sync.Mutex // guards byKey
	byKey map[inventoryKey]*inventory
}

func (c *inventories) get(key inventoryKey) *inventory {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey == nil || len(c.byKey) > maxInventories {
		c.byKey = map[inventoryKey]*inventory{}
	}
	if c.byKey[key] == nil {
		c.byKey[key] = &inventory{digests: map[digest]bool{}, expiry: time.AfterFunc(inventoryIdle, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.byKey, key)
		})}
	}
	c.byKey[key].expiry.Reset(inventoryIdle)
	return c.byKey[key]
}

// contains reports whether a queue has a message. An unreadable one does not count.
func (v *inventory) contains(r spool.Reader, queue spool.QueueName, size int64, want digest) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.unread == nil {
		v.unread = map[int64][]mail.ID{}
		for msg := range r.Messages(queue, 0, new(error)) {
			v.unread[msg.BodySize()] = append(v.unread[msg.BodySize()], msg.ID)
		}
	}
	for ; !v.digests[want] && len(v.unread[size]) > 0; v.unread[size] = v.unread[size][1:] {
		msg, found, _ := r.Message(queue, v.unread[size][0])
		if !found {
			continue
		}
		if body, err := r.OpenBody(msg.Body); err == nil {
			d, err := digestOf(msg.Envelope().To, msg.PrependHeaders, body)
			body.Close()
			v.digests[d] = v.digests[d] || err == nil
		}
	}
	return v.digests[want]
}
