package smtpd

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/lru"
)

// Some clients choose an extension whenever it is offered, fail to use it, and never retry without it. The server
// remembers such a client and omits the extension from its next EHLO replies. The extension still works if the
// client uses it anyway.

// extension is an EHLO keyword or SASL mechanism that can be withheld from a client.
type extension string

const (
	extStartTLS extension = "STARTTLS"
	extScram    extension = "SCRAM-SHA-256"
)

const (
	fallbackTTL  = 24 * time.Hour // longer than the retry interval of mail servers
	maxFallbacks = 5000           // per cache generation; a lost entry only costs another failed attempt
)

// fallbackKey identifies an extension and a client. The EHLO name distinguishes the hosts behind one NAT address.
type fallbackKey struct {
	extension extension
	client    netip.Addr
	helo      string
}

// fallbackCache holds the extensions that are withheld from clients.
type fallbackCache = lru.Cache[fallbackKey, struct{}]

// clientFallbacks is one session's view of a fallbackCache.
type clientFallbacks struct {
	cache  *fallbackCache
	client netip.Addr
	helo   string // from the latest EHLO or HELO command

	noStartTLS bool         // STARTTLS is withheld
	keepPlain  bool         // the client has shown that it needs STARTTLS to be withheld
	noScram    bool         // SCRAM is withheld
	exchange   SASLExchange // the latest authentication attempt, or nil
}

func (f *clientFallbacks) key(e extension) fallbackKey { return fallbackKey{e, f.client, f.helo} }

func (f *clientFallbacks) isWithheld(e extension) bool { _, ok := f.cache.Get(f.key(e)); return ok }

// hello looks up what to withhold from a client that has sent EHLO or HELO.
func (f *clientFallbacks) hello(name string, secure bool) {
	f.helo = name
	f.noStartTLS = !secure && f.isWithheld(extStartTLS)
	f.noScram = secure && f.isWithheld(extScram)
}

// mechanisms returns the SASL mechanisms that are not withheld.
func (f *clientFallbacks) mechanisms(all []string) []string {
	if !f.noScram {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(m string) bool { return m == string(extScram) })
}

// handshakeFailed withholds STARTTLS if a retry would fail in the same way, and reports whether it did.
func (f *clientFallbacks) handshakeFailed(err error) bool {
	if !isIncompatible(err) {
		return false
	}
	f.keepPlain = true
	f.cache.PutFor(f.key(extStartTLS), struct{}{}, fallbackTTL)
	return true
}

// handshakeDone offers STARTTLS to the client again.
func (f *clientFallbacks) handshakeDone() { f.cache.Delete(f.key(extStartTLS)) }

// end records what to withhold from the client's next session. It reports whether that includes SCRAM.
func (f *clientFallbacks) end() (noScram bool) {
	if f.noStartTLS && !f.keepPlain { // the client sent no mail in plaintext, so it may require TLS
		f.cache.Delete(f.key(extStartTLS))
	}
	if f.exchange != nil && f.exchange.TooExpensive() {
		f.cache.PutFor(f.key(extScram), struct{}{}, fallbackTTL)
		return true
	}
	if f.noScram { // one login with the password is enough to replace the stored keys
		f.cache.Delete(f.key(extScram))
	}
	return false
}

// isIncompatible reports whether a handshake failed because one side rejected the other's TLS parameters. A lost
// connection may be transient, and a client that rejects the certificate will not accept plaintext either.
func isIncompatible(err error) bool {
	var op *net.OpError
	if errors.As(err, &op) && (op.Op == "remote error" || op.Op == "local error") { // a TLS alert
		return !isCertRejected(err)
	}
	return !errors.As(err, new(net.Error)) && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.ErrClosedPipe)
}
