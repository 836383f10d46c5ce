package smtpd

import (
	"fmt"
	"net/netip"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
)

// handler are what a listener allows; edge has the only ones so far.
// Their errors become replies by toRejection.
type handler interface {
	// connect may refuse a client before it is greeted.
	connect(client netip.Addr) error
	// mail may refuse a message for its envelope so far.
	mail(s *session, env *mail.Envelope) error
	// rcpt says in which queue a recipient's mail waits, or refuses it.
	rcpt(s *session, to mail.Address) (spool.QueueName, error)
	// data is asked when the message is there, before it is stored. It says where it goes, or
	// refuses it. To read it there is session.look.
	data(s *session) (routedMessage, error)
}

// session is what is known about one client. go-smtp calls it for each command
// that it has understood, its wire for what it has not passed on. All of it
// belongs to the goroutine that go-smtp has for the connection.
type session struct {
	srv      *Server
	listener *listener
	cfg      *settings // of the listener, when the client came
	shared   *settings // see Server.shared
	conn     *strict.Conn
	trace    *smtptrace.Session
	client   netip.Addr // invalid: the network does not say
	name     string     // of the client in logs

	helo  string // what the client calls itself
	esmtp bool

	authClient  *relay.Client                // the authenticated client, or nil
	authOverTLS bool                         // by TLS
	grant       atomic.Pointer[watchedGrant] // nil: the client has not used AUTH

	ipAccount  mail.Login                   // whose the client's address is; empty: nobody's
	ipResolved bool                         // lives was looked up
	submitter  atomic.Pointer[relay.Client] // the customer's server that has begun a message; others read it

	tx        transaction
	headerBuf [headerBufBytes]byte // for the beginning of a message

	messages         int        // accepted
	rejectedRcpts    int        // refused recipients since the last accepted message
	pendingRejection *rejection // what go-smtp will say for the session; nil: what it says is its own
	rejectionLogged  bool       // the refusal that comes next is in the log
	loggedRejections int        // refusals in the log since the last accepted message
	panicked         bool
	storing          atomic.Bool  // a message is whole, and its client is to hear what becomes of it
	idleSince        atomic.Int64 // brings no mail since then, in Unix nanoseconds; 0: it does, or was not greeted
	evicted          bool         // to make room; guarded by Server.mu
	endOnce          sync.Once
}

var (
	_ smtp.Session = (*session)(nil)
	_ strict.Hooks = (*session)(nil)
)

// headerBufBytes is more than any name of a header field has.
const headerBufBytes = 2 << 10

// transaction is the message that is being handed over. Its zero value: there is
// none.
type transaction struct {
	open            bool
	env             mail.Envelope
	size            int64 // as MAIL has said, 0: it has not
	to              []mail.Recipient
	queues          []spool.QueueName // of each recipient
	rcptCount       int               // accepted RCPTs, the same address each time included
	reservedBytes   int64             // memory beside the body, as counted in bodies
	body            body
	header          headerScanner
	filter          FilterTransaction             // of the edge's filter
	rcptLimitLogged bool                          // somebody heard that there are too many recipients
	submitter       *relay.Client                 // who sends it; nil: a stranger
	tls             mail.TLS                      // as MAIL has said
	forwards        map[mail.Address]*forwardPlan // of recipients whose mail goes on, or back
	relayTestRcpt   mail.Address                  // the one recipient of a message of a relay test; see matchRelayTest
}

// resetTransaction drops the message, and what it holds.
func (s *session) resetTransaction() {
	t := &s.tx
	t.body.close()
	s.srv.bodies.overhead.Add(-t.reservedBytes)
	if len(t.to) > freeRecipients {
		t.to, t.queues = nil, nil
	}
	clear(t.to)
	clear(t.queues)
	*t = transaction{to: t.to[:0], queues: t.queues[:0], body: t.body}
}

// Reset forgets the message: after RSET, EHLO, and the end of data.
func (s *session) Reset() {
	defer s.recoverPanic(nil)
	s.resetTransaction()
}

// Logout is called at the end of the connection.
func (s *session) Logout() error {
	defer s.recoverPanic(nil)
	s.resetTransaction()
	return nil
}

// end gives back what a connection holds. It may be called several times.
func (s *session) end() {
	s.endOnce.Do(func() {
		s.dropGrant()
		s.srv.unregister(s)
		s.srv.limiter.releaseFor(s.client)
		s.srv.limiter.release(s.evicted) // nobody asks who is not registered
		result := connServed
		if s.panicked {
			result = connPanic
		}
		s.srv.metrics.connections.WithLabelValues(result).Inc()
		s.srv.running.Done()
	})
}

// recoverPanic makes a panic the end of this session only.
func (s *session) recoverPanic(err *error) {
	p := recover()
	if p == nil {
		return
	}
	s.Panicked(p, debug.Stack())
	if err != nil {
		*err = s.replyError(rejectAndClose(reasonInternal, 421, mail.Status{4, 3, 0}, "internal server error; try again later"))
	}
}

// Panicked implements strict.Hooks.
func (s *session) Panicked(p any, stack []byte) {
	s.panicked = true
	s.srv.metrics.panics.Inc()
	s.srv.log.Error("panic in SMTP session; please report this bug", "client", s.name, "panic", p, "stack", string(stack))
}

// replyError gives a refusal to go-smtp.
func (s *session) replyError(r *rejection) error {
	s.pendingRejection = r
	text := r.Text[:min(len(r.Text), maxReplyText)]
	return &smtp.SMTPError{Code: r.Code, EnhancedCode: smtp.EnhancedCode{int(r.Status[0]), int(r.Status[1]), int(r.Status[2])}, Message: text}
}

// Rejected implements strict.Hooks: all negative replies come by.
func (s *session) Rejected(f *strict.Fault) {
	reason := string(f.Cause)
	switch {
	case f.Cause != strict.CauseBackend && f.Cause != strict.CauseHook:
	case s.pendingRejection != nil:
		reason = s.pendingRejection.reason
	case f.Code == 503:
		reason = reasonSequence
	default:
		reason = reasonSyntax
	}
	s.srv.metrics.countRejection(reason, f.Code)
	s.traceRejection(f)
	s.logRejection(f)
	s.pendingRejection = nil
}

// Handshake implements strict.Hooks.
func (s *session) Handshake(err error) {
	if err != nil {
		s.srv.metrics.tls.WithLabelValues("failed").Inc()
		if advice := s.listener.handshakeAdvice(err); advice != "" {
			err = fmt.Errorf("%w; %s", err, advice)
		}
		s.srv.log.Info("TLS handshake failed", "client", s.name, "error", err)
		return
	}
	s.srv.metrics.tls.WithLabelValues("done").Inc()
}

// Command implements strict.Hooks: it answers what go-smtp does not know, or
// takes too easily.
func (s *session) Command(verb string, arg []byte) (strict.Response, bool) {
	s.pendingRejection, s.rejectionLogged = nil, false
	s.traceCommand(verb)
	if verb == "ETRN" || verb == "ATRN" {
		if r := s.checkGrant(); r != nil {
			return s.rejectCommand(r)
		}
	}
	switch verb {
	case "EHLO", "HELO":
		s.helo, s.esmtp = sanitizeHelo(string(arg)), verb == "EHLO"
		if s.authClient != nil && !s.authOverTLS && !s.isPlaintext() {
			s.authClient = nil // nothing counts that was said before STARTTLS (RFC 3207 section 4.2); see authSuccessReply
			s.dropGrant()
		}
		s.advertiseETRN()
	case "DATA", "BDAT": // of which go-smtp only says that there are no recipients
		if !s.tx.open {
			return s.rejectCommand(badSequence("need MAIL command"))
		}
	case "HELP":
		return strict.Response{Reply: mail.Reply{Code: 214, Status: mail.Status{2, 0, 0},
			Text: "commands: EHLO HELO MAIL RCPT DATA BDAT RSET NOOP VRFY STARTTLS HELP QUIT (RFC 5321)"}}, true
	case "AUTH":
		return s.checkAuthCommand(arg)
	case "EXPN", "ETRN", "ATRN", "TURN", "SEND", "SOML", "SAML":
		if handle := s.listener.commands[verb]; handle != nil {
			return handle(s, arg)
		}
		switch verb {
		case "ETRN":
			return s.etrn(arg)
		case "TURN":
			return s.rejectCommand(syntaxError(502, 1, "TURN is insecure and not supported; use ETRN with your domain"))
		}
		return s.rejectCommand(syntaxError(502, 1, verb+" not available"))
	case "GET", "POST", "PUT", "HEAD", "OPTIONS", "CONNECT":
		// A browser that was tricked into speaking to a mail server.
		return s.rejectCommand(rejectAndClose(reasonSyntax, 554, mail.Status{5, 5, 1}, "this is a mail server"))
	}
	return strict.Response{}, false
}

func (s *session) rejectCommand(r *rejection) (strict.Response, bool) {
	s.pendingRejection = r
	return strict.Response{Reply: r.Reply, HangUp: r.hangUp}, true
}

// newReceivedHeader is what the Received field of the message will tell.
func (s *session) newReceivedHeader() *receivedHeader {
	h := &receivedHeader{helo: s.helo, authenticated: s.authClient != nil, client: s.client, host: s.cfg.Hostname, esmtp: s.esmtp, utf8: s.tx.env.UTF8, received: time.Now()}
	if state, ok := s.conn.TLS(); ok {
		h.tls = &state
	}
	h.rcpt = s.onlyRecipient()
	return h
}

// onlyRecipient is empty where there are several.
func (s *session) onlyRecipient() mail.Address {
	if len(s.tx.to) == 1 {
		return s.tx.to[0].Address
	}
	return ""
}
