package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// relayChecks are what may keep a customer's mail from leaving, the likelier reasons first: the
// first of the worst findings is the summary. relay_checks.go has them; each gives none, one or
// several.
var relayChecks = []func(*outlook) ([]wire.Check, error){
	(*outlook).focus,    // the message that was asked about
	(*outlook).active,   // the account
	(*outlook).trusted,  // its servers
	(*outlook).byRules,  // those of operators
	(*outlook).cases,    // an open relay, or abuse
	(*outlook).limits,   // how much it may send
	(*outlook).refusals, // what its servers heard lately
	(*outlook).strangers,
	(*outlook).waiting, // what was taken, and waits for others
	(*outlook).senders, // who may send at all
}

// messageChecks are those for who asks about a message that was taken, and waits: what others heard, and how much more
// may be sent, has no part in that.
var messageChecks = relayChecks[:3]

// RegisterRelayExplain adds the outbound explanation endpoints to the API.
func (h *ExplainHandler) RegisterRelayExplain(a huma.API) {
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByCaller, endpoint.Operation("GET", "/relay/explain", "relay", "explain-relay", "Diagnose an account's outbound mail, with a verdict and advice for each check", endpoint.ScopeRead)), h.explainRelay)
}

// outlook gathers the facts about what an account sends.
type outlook struct {
	h    *ExplainHandler
	now  mail.Time
	of   string // as it was asked
	acct *directory.Account
	id   mail.ID    // of the message that was asked about; 0: none was
	his  mail.Login // who asks, and sees no other's mail; empty: the provider

	queues  []waitingIn
	ruled   map[rulebook.ID]int64 // how much of that mail each rule keeps
	partial bool                  // there are more messages than were looked at
}

// waitingIn is an account's mail in one queue to the world.
type waitingIn struct {
	spool.Queue
	messages, held int
	hold           *spool.Hold // of one that is held
	paused         *spool.Hold // of the queue, or of delivery there
	resumes        string      // the command that ends that
	oldest         mail.Time
	last           mail.Reply // the other server's, about one of its recipients
	asked          *spool.Message
}

func (h *ExplainHandler) explainRelay(ctx context.Context, in *struct {
	Of     string `query:"of" required:"true" doc:"an account; one of its domains, addresses or servers; or the queue ID or Message-ID of a queued message"`
	Locale string `query:"locale" enum:"en,nl" doc:"add customer-facing text in this language"`
}) (*endpoint.Response[wire.RelayExplain], error) {
	e := &outlook{h: h, now: h.Node.Now(), of: strings.TrimSpace(in.Of), his: endpoint.CallerOf(ctx).Account, ruled: map[rulebook.ID]int64{}}
	login, err := e.whose(endpoint.CallerOf(ctx))
	if err != nil {
		return nil, err
	}
	acct, err := h.Node.Directory().Account(login)
	if e.acct, err = endpoint.RequireFound(acct, err, "account", login); err != nil {
		return nil, err
	}
	if err := e.walk(); err != nil {
		return nil, err
	}
	out := wire.RelayExplain{Of: e.of, Account: login, At: e.now.Std(), Verdict: wire.Skipped, Summary: "no problems found with this account's outbound mail"}
	asked := relayChecks
	if e.id != 0 {
		asked = messageChecks
	}
	for _, ask := range asked {
		checks, err := ask(e)
		if err != nil {
			return nil, err
		}
		out.Checks = append(out.Checks, checks...)
	}
	for _, c := range out.Checks {
		if wire.Worse(out.Verdict, c.Verdict) == out.Verdict {
			continue
		}
		if out.Verdict = c.Verdict; c.Verdict == wire.Warn || c.Verdict == wire.Bad {
			out.Summary = strings.TrimSuffix(c.Found+"; "+c.Advice, "; ")
		}
	}
	tellOut(out.Checks, in.Locale)
	out.Says = sayOut(out.Checks, out.Verdict, in.Locale)
	return &endpoint.Response[wire.RelayExplain]{Body: out}, nil
}

// whose finds the account that is asked about. Who has one hears of no other.
func (e *outlook) whose(c endpoint.Caller) (mail.Login, error) {
	login, err := e.owner()
	if err == nil && login == "" {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("%q does not match an account, a customer's domain, address or server, or a queued outbound message%s", e.of, e.elsewhere()))
	}
	if c.Account != "" && (err != nil || !c.CanSee(login)) {
		return "", c.NotFoundError()
	}
	return login, err
}

// elsewhere says who knows of what is not here: mail that has left, and people in the world.
func (e *outlook) elsewhere() string {
	if strings.Contains(e.of, "@") {
		return "; to trace mail sent to this address: bsmtpd history search --sent --to " + e.of
	}
	if a, err := netip.ParseAddr(e.of); err == nil {
		return fmt.Sprintf("; to register it as a customer's server: bsmtpd relay server add LOGIN %s; to see the replies it received: journalctl -u bsmtpd -g %s", a, a)
	}
	if _, err := mail.ParseID(e.of); err == nil {
		return "; if the message has left the queue: bsmtpd history show " + e.of
	}
	return ""
}

func (e *outlook) owner() (mail.Login, error) {
	node := e.h.Node
	if strings.Contains(e.of, "@") {
		a, err := mail.ParseAddress(idn.AddressToASCII(strings.Trim(e.of, "<>")))
		if err == nil {
			d, err := node.Directory().Lookup(a)
			if err == nil && d.Account != nil && strings.HasPrefix(e.of, "<") { // the ID of a message often has its sender's domain
				if login, err := e.byMessageID(); login != "" || err != nil {
					return login, err
				}
			}
			if err != nil || d.Account != nil {
				return loginOfAccount(d.Account), err
			}
		}
		login, merr := e.byMessageID()
		if merr != nil || login != "" || err == nil {
			return login, merr
		}
		return "", endpoint.Invalid(err)
	}
	if a, err := netip.ParseAddr(e.of); err == nil {
		c, _, err := node.Relay().ByAddress(a)
		if c.Login == "" && err == nil {
			return node.Directory().ByAddress(a.Unmap())
		}
		return c.Login, err
	}
	name, _, _ := strings.Cut(e.of, "/") // jansen/exchange
	if login, err := mail.ParseLogin(name); err == nil {
		if a, err := node.Directory().Account(login); err != nil || a != nil {
			return login, err
		}
	}
	if name, err := mail.ParseDomain(idn.ToASCII(e.of)); err == nil {
		switch d, err := node.Directory().Domain(name); {
		case err != nil:
			return "", err
		case d != nil:
			return d.Login, nil
		}
	}
	id, err := mail.ParseID(e.of)
	if err != nil {
		return "", nil
	}
	names, err := node.Spool().QueuesContaining(id)
	for _, q := range names {
		m, ok, merr := node.Spool().Message(q, id)
		if merr == nil && ok && queues.SenderAccount(e.h.Node.Directory(), &m) != "" {
			e.id = id
			return m.Sender.Login, nil
		}
		err = cmp.Or(err, merr)
	}
	return "", err
}

func loginOfAccount(a *directory.Account) mail.Login {
	if a == nil {
		return ""
	}
	return a.Login
}

// maxHeaders bounds the messages whose texts are opened for one answer.
const maxHeaders = 2000

// byMessageID finds the message that waits for the world and has this Message-ID in its header: people copy
// it from their mail program.
func (e *outlook) byMessageID() (login mail.Login, err error) {
	rows, want, n := e.h.Node.Spool(), strings.Trim(e.of, "<>"), 0
	looked := 0 // at rows; a text costs more
	for q := range rows.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		for m := range rows.NewestFirst(q.Name, 0, &err) {
			if looked++; looked > maxLookedAt {
				return "", err
			}
			if m.Sender == nil || e.his != "" && m.Sender.Login != e.his || queues.SenderAccount(e.h.Node.Directory(), &m) == "" {
				continue
			}
			if n++; n > maxHeaders {
				return "", err
			}
			text, oerr := rows.Open(&m)
			if oerr != nil {
				continue // its text is damaged, which others tell
			}
			has := mimeparse.Open(text, mimeparse.Primary).Header.Get("Message-ID")
			text.Close()
			if strings.Trim(strings.TrimSpace(has), "<>") == want {
				e.id = m.ID
				return m.Sender.Login, nil
			}
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return "", err
}

// maxLookedAt bounds the messages that one answer looks at.
const maxLookedAt = 50_000

// walk finds what waits of the account in queues to the world.
func (e *outlook) walk() error {
	rows := e.h.Node.Spool()
	n := 0
	var err error
	for q := range rows.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() || n > maxLookedAt {
			break
		}
		w := waitingIn{Queue: q}
		for m := range rows.Messages(q.Name, 0, &err) {
			if n++; n > maxLookedAt {
				e.partial = true
				break
			}
			if m.Sender == nil || m.Sender.Login != e.acct.Login || e.acct.CreatedAfter(m.Arrived) {
				continue
			}
			if w.messages++; w.oldest == 0 {
				w.oldest = m.Arrived
			}
			if m.Hold != nil {
				w.held, w.hold = w.held+1, m.Hold
				e.ruled[rulebook.HoldingRule(m.Hold)]++
			}
			for _, to := range m.To {
				if to.LastReply.Code != 0 {
					w.last = to.LastReply
				}
			}
			if m.ID == e.id {
				w.asked = &m
			}
		}
		if w.messages > 0 {
			if sus, serr := rows.ActiveSuspension(q.Name, e.now); serr == nil && sus != nil {
				w.paused, w.resumes = &sus.Hold, "bsmtpd delivery resume "+string(sus.Scope)
			} else if queues.IsHoldActive(q.Hold, e.now) {
				w.paused, w.resumes = q.Hold, "bsmtpd queue release "+string(q.Name)
			}
			e.queues = append(e.queues, w)
		}
	}
	slices.SortStableFunc(e.queues, func(a, b waitingIn) int { return cmp.Compare(a.oldest, b.oldest) })
	if mail.KindOf(err) == mail.Broken {
		err = nil // the others are told of
	}
	return err
}

// tried is how often a message was tried, also where its turn never came, for nobody answered.
func (w *waitingIn) tried(m *spool.Message) int {
	if w.Failing && m.Arrived <= w.LastAttempt {
		return max(m.Attempts, w.Failures)
	}
	return m.Attempts
}

// words are what the other server said last.
func (w *waitingIn) words() string {
	return cmp.Or(w.last.String(), w.LastReason, "not attempted yet")
}
