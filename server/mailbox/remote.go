package mailbox

import (
	"io"
	"slices"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/listing"
)

// This file has what callers need for messages whose bodies are in the object store.

// PrefetchBatch is the number of messages that a scan should announce to Mailbox.Prefetch at a time.
const PrefetchBatch = 64

// maxPrefetchBytes is the size of the largest message that is prefetched. A scan may need only the start of a larger
// one, and the latency of a request matters less.
const maxPrefetchBytes = 1 << 20

// Prefetch announces that the messages will probably be read soon, in this order. It does not wait for the object
// store.
func (m *Mailbox) Prefetch(folder folders.FolderID, entries []folders.Entry) {
	var bodies []body.ID
	for _, e := range entries {
		if msg, err := m.Message(e.Copy(folder)); err == nil && msg.Size <= maxPrefetchBytes { // the read reports any error
			bodies = append(bodies, msg.record.Body)
		}
	}
	m.service.deps.Spool.Bodies().Prefetch(bodies)
}

// IsRemote reports whether reading the message may have to wait for the object store.
func (m *Message) IsRemote() bool { return m.spool.Bodies().IsRemote(m.record.Body) }

// Preload fetches a large message from the object store before it is sent. A failure can then be reported in place of
// the message, instead of by closing the connection.
func (m *Message) Preload() error {
	if m.record.BodySize() <= body.ChunkBytes {
		return nil // Open reads all of it
	}
	if err := m.spool.Bodies().Preload(m.record.Body, body.PreloadBytes); err != nil {
		return m.notFoundOr(err)
	}
	return nil
}

func (m *Message) summary() *listing.Summary {
	if !m.summaryLoaded {
		m.listed, m.summaryLoaded = listing.Lookup(m.spool, &m.record), true
	}
	return m.listed
}

// Structure returns the IMAP structure of a remote message, if that is known without reading it.
func (m *Message) Structure() (listing.Structure, bool) { return m.summary().Structure() }

// ListedHeader returns a header that has the named fields exactly as Open returns them, and perhaps others. It reads
// no body. ok is false if the caller must use Open, as for every local message.
func (m *Message) ListedHeader(names ...string) (header io.Reader, ok bool) {
	if !m.HasListedHeader(names...) {
		return nil, false
	}
	text := m.summary().Header()
	signature, _ := m.summaryHeader([]byte(text)) // does not read
	return m.serve(strings.NewReader(text), int64(len(text)), signature), true
}

// HasListedHeader reports whether ListedHeader can return the named fields.
func (m *Message) HasListedHeader(names ...string) bool {
	s := m.summary()
	return s.Covers(names...) && !slices.ContainsFunc(names, mayBeRenamed) && (!isSigned(&m.record, m.signer) || s.Covers(policy.IdentityFields()...))
}

// mayBeRenamed reports whether a field name can be a result of renameEnvelopeHeader.
func mayBeRenamed(name string) bool { return strings.HasPrefix(strings.ToLower(name), "old-") }

// OpenHeader is like Open, but the result may lack the header fields that are not named, and all that follows the
// header.
func (m *Message) OpenHeader(names ...string) (io.Reader, error) {
	if header, ok := m.ListedHeader(names...); ok {
		return header, nil
	}
	return m.Open()
}
