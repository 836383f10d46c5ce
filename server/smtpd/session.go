package smtpd

import (
	"fmt"
	"net/netip"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/emersion/go-smtp"

	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// handler implements a listener's policy; see mxHandler, relayHandler and odmrHandler. toRejection converts its
// errors to replies.
type handler interface {
	// connect may reject a client before the greeting.
	connect(client netip.Addr) error
	// mail may reject the MAIL command.
	mail(s *session, env *mail.Envelope) error
	// rcpt returns the queue for a recipient, or rejects the recipient.
	rcpt(s *session, to mail.Address) (spool.QueueName, error)
	// data routes or rejects a complete message before it is stored. It can read the message with
	// session.scanMessage.
	data(s *session) (routedMessage, error)
}

// session is the state of one SMTP connection. go-smtp calls it for parsed commands, and strict.Conn calls it
// through strict.Hooks for the rest. Except where noted, only go-smtp's goroutine for the connection uses it.
type session struct {
	srv        *Server
	listener   *listener
	cfg        *settings // the listener's settings when the client connected
	shared     *settings // see Server.sharedSettings
	conn       *strict.Conn
	trace      *smtptrace.Session
	client     netip.Addr // invalid if the connection has no IP address
	clientName string     // the client's name in logs

	fromUpstream bool // an upstream MX host has connected to the MX listener; see isUpstream

	helo  string // sanitized HELO or EHLO argument
	esmtp bool

	fallbacks clientFallbacks

	authClient *relay.Client                // the authenticated client, or nil
	internal   *internalConn                // nil unless Submit has opened the session
	grant      atomic.Pointer[watchedGrant] // nil if the client has not used AUTH

	ipAccount  mail.Login                   // the account that has the client's IP address, if any
	ipResolved bool                         // ipAccount has been looked up
	submitter  atomic.Pointer[relay.Client] // the customer that last started a transaction; read by Disconnect

	tx        transaction
	headerBuf [headerBufBytes]byte // read buffer for the message header

	messages         int        // number of messages accepted
	rejectedRcpts    int        // rejected recipients since the last accepted message
	deferredRcpts    int        // recipients deferred by a quota or deferUndoable since the last accepted message
	pendingRejection *rejection // the reply about to be sent; nil if it originates in go-smtp
	rejectionLogged  bool       // the next negative reply has already been logged
	loggedRejections int        // rejections logged since the last accepted message
	panicked         bool
	storing          atomic.Bool // a complete message awaits its reply; read at shutdown
	slot             *limit.Slot // in Server.conns
	releaseNetwork   func()      // removes the session from Server.connsByNetwork
	endOnce          sync.Once
}

var (
	_ smtp.Session = (*session)(nil)
	_ strict.Hooks = (*session)(nil)
)

// headerBufBytes is the size of the header read buffer, which exceeds the length of any header name.
const headerBufBytes = 2 << 10

// transaction is the state of the current mail transaction. The zero value means that none is open.
type transaction struct {
	open            bool
	env             mail.Envelope
	size            int64 // the SIZE parameter, or 0 if absent
	to              []mail.Recipient
	queues          []spool.QueueName // parallel to to
	rcptCount       int               // accepted RCPT commands, including duplicates
	reservedBytes   int64             // this transaction's share of bodyPool.overhead
	body            body
	header          headerScanner
	received        spool.Received                 // the header with which body starts
	identity        history.Headers                // empty until the message header has arrived
	filter          FilterTransaction              // the inbound filter's state
	filterDecisions map[mail.Login]policy.Decision // why the filter refused the message, by account; nil unless it did
	rcptLimitLogged bool                           // a "too many recipients" reply has been logged
	submitter       *relay.Client                  // nil for an external sender
	mayReturn       bool                           // a remote recipient is in a hosted domain; see isOutboundOnly
	senderAccount   mail.Login                     // see senderAccount
	tls             mail.TLS                       // set by the REQUIRETLS parameter
	forwards        map[mail.Address]*forwardPlan  // forwarded recipients and SRS bounces
	submitted       *recipient.RemoteCopy          // the submitter's outbound copy; nil if there is none
	budget          recipient.Budget               // counts the final recipients
	srsProbe        mail.Address                   // the sole recipient of a message that will be rejected; see acceptSRSProbe
	relayTestRcpt   mail.Address                   // the sole recipient of an open relay test message; see matchRelayTest
	verification    *registration.Request          // the request whose code is the sole recipient; see matchVerification
	caseReplies     []mail.Address                 // reply addresses of abuse cases; see matchCaseReply
	casePostmaster  mail.Address                   // the recipient that replaces them
	complaintRcpt   mail.Address                   // the recipient of a possible complaint; see matchComplaintAddress
	overQuotaRcpt   mail.Address                   // complaintRcpt if its account is full; it must be the sole recipient
}

// resetTransaction discards the current transaction and releases its resources.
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

// Reset implements smtp.Session. It is called after RSET, EHLO and the end of data.
func (s *session) Reset() {
	defer s.recoverPanic(nil)
	s.resetTransaction()
}

// Logout implements smtp.Session. It is called when the connection ends.
func (s *session) Logout() error {
	defer s.recoverPanic(nil)
	s.resetTransaction()
	if s.fallbacks.end() {
		s.srv.log.Info("client abandoned SCRAM, probably because of the iteration count; offering only other mechanisms on its next connection", "client", s.clientName)
	}
	return nil
}

// end releases the connection's resources. It is idempotent.
func (s *session) end() {
	s.endOnce.Do(func() {
		s.dropGrant()
		s.srv.unregister(s)
		s.releaseNetwork()
		s.slot.Release()
		result := connServed
		if s.panicked {
			result = connPanic
		}
		s.srv.metrics.connections.WithLabelValues(result).Inc()
		s.srv.running.Done()
	})
}

// recoverPanic, when deferred, confines a panic to this session. If err is not nil, it sets *err to a 421 reply.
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
	s.srv.log.Error("panic in SMTP session; please report this bug", "client", s.clientName, "panic", p, "stack", string(stack))
}

// replyError records r as the pending rejection and converts it to an error for go-smtp.
func (s *session) replyError(r *rejection) error {
	r = s.softBounce(r)
	s.pendingRejection = r
	text := mail.RevealContent(r.Text) // the client has the message
	text = text[:min(len(text), maxReplyText)]
	return &smtp.SMTPError{Code: r.Code, EnhancedCode: smtp.EnhancedCode{int(r.Status[0]), int(r.Status[1]), int(r.Status[2])}, Message: text}
}

// Rejected implements strict.Hooks. It counts, traces and logs every negative reply.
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

// Handshake implements strict.Hooks. After a successful handshake it discards any authentication from before it (RFC
// 3207 section 4.2).
//
// Contrary to that section, the EHLO name remains until the client sends another. Without a name, SPF cannot pass for
// a bounce and scanners penalize the message. The name is never trusted, so keeping it grants the client nothing.
func (s *session) Handshake(err error) {
	if err != nil {
		s.srv.metrics.tls.WithLabelValues("failed").Inc()
		if advice := s.listener.handshakeAdvice(err); advice != "" {
			err = fmt.Errorf("%w; %s", err, advice)
		}
		if s.listener.isMX() && s.fallbacks.handshakeFailed(err) {
			err = fmt.Errorf("%w; STARTTLS is not offered to this client for a day, so that it can send in plaintext", err)
		}
		s.srv.log.Info("TLS handshake failed", "client", s.clientName, "error", err)
		return
	}
	s.srv.metrics.tls.WithLabelValues("done").Inc()
	s.fallbacks.handshakeDone()
	s.esmtp, s.authClient = true, nil
	s.dropGrant()
}

// Command implements strict.Hooks. It answers commands that go-smtp does not support or does not check strictly
// enough.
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
		s.fallbacks.hello(s.helo, !s.isPlaintext())
		s.conn.HideStartTLS(s.fallbacks.noStartTLS && s.listener.isMX())
		s.advertiseETRN()
	case "DATA", "BDAT": // go-smtp would report only missing recipients
		if !s.tx.open {
			return s.rejectCommand(badSequence("need MAIL command"))
		}
	case "HELP":
		return strict.Response{Code: 214, Status: mail.Status{2, 0, 0},
			Text: "commands: EHLO HELO MAIL RCPT DATA BDAT RSET NOOP VRFY STARTTLS HELP QUIT (RFC 5321)"}, true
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
		// A browser was tricked into connecting to the SMTP port.
		return s.rejectCommand(rejectAndClose(reasonSyntax, 554, mail.Status{5, 5, 1}, "this is a mail server"))
	}
	return strict.Response{}, false
}

func (s *session) rejectCommand(r *rejection) (strict.Response, bool) {
	s.pendingRejection = r
	return strict.Response{Reply: r.Reply, HangUp: r.hangUp}, true
}

// newReceivedHeader returns the Received header for the current transaction.
func (s *session) newReceivedHeader() *receivedHeader {
	h := &receivedHeader{helo: s.helo, authenticated: s.authClient != nil, client: s.client, host: s.cfg.Hostname, esmtp: s.esmtp, utf8: s.tx.env.UTF8, received: time.Now()}
	if state, ok := s.conn.TLS(); ok {
		h.tlsVersion, h.cipherSuite = state.Version, state.CipherSuite
	}
	if s.isUpstream() {
		h.role = policy.UpstreamComment
	} else if s.tx.submitter != nil && !h.authenticated {
		h.role = policy.SubmittedComment
	}
	h.rcpt = s.onlyRecipient()
	return h
}

// onlyRecipient returns the transaction's recipient, or "" unless there is exactly one.
func (s *session) onlyRecipient() mail.Address {
	if len(s.tx.to) == 1 {
		return s.tx.to[0].Address
	}
	return s.tx.srsProbe
}
