package queues

import (
	"net/netip"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// firstOutbound is a name that sorts before all outbound queues, and after all account queues and mailboxes.
const firstOutbound spool.QueueName = "out/"

// sentMatcher matches the outbound mail that customers have submitted. It never matches forwarded mail, or the bounces
// and notices of this server.
type sentMatcher struct {
	dir       directory.Reader
	logins    map[mail.Login]bool // nil for any login
	server    string              // as in relay.Client, if hasServer is set
	hasServer bool
}

// newSentMatcher returns the matcher for the Account and SentBy of a filter that selects sent mail.
func (s *Search) newSentMatcher(c endpoint.Caller, f *wire.Filter) (*sentMatcher, error) {
	if !c.CanSee("") {
		return nil, mail.Fail(mail.Denied, "only the provider can list or change outbound mail in the queue; search the history instead")
	}
	m := &sentMatcher{dir: s.Node.Directory()}
	if f.Account != "" {
		login, err := endpoint.ParseLogin(string(f.Account))
		if err != nil {
			return nil, err
		}
		f.Account = login
		if err := m.restrictTo(login, true); err != nil {
			return nil, err
		}
	}
	if f.SentBy == "" {
		return m, nil
	}
	client, hasServer, err := parseSentBy(f.SentBy)
	if err != nil {
		return nil, mail.InvalidField("sent_by", "%w", err)
	}
	m.server = client.Server
	m.hasServer = hasServer
	if client.Login == "" {
		return m, nil
	}
	return m, m.restrictTo(client.Login, !hasServer)
}

// parseSentBy parses wire.Filter.SentBy. The client of a bare IP address has no login.
func parseSentBy(text string) (client relay.Client, hasServer bool, err error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		client.Server, err = relay.ServerNameForAddr(addr)
		return client, true, err
	}
	return parseServer(text)
}

// parseServer parses LOGIN/SERVER or LOGIN. hasServer distinguishes the account's own password, LOGIN/-, from LOGIN.
func parseServer(text string) (client relay.Client, hasServer bool, err error) {
	if login, isPassword := strings.CutSuffix(text, "/"+endpoint.PasswordServer); isPassword {
		client.Login, err = mail.ParseLogin(login)
		return client, true, err
	}
	client, err = relay.ParseClient(text)
	return client, client.Server != "", err
}

// restrictTo narrows the matcher to the mail of a login, and optionally of its user mailboxes.
func (m *sentMatcher) restrictTo(login mail.Login, withMailboxes bool) error {
	if err := m.checkLogin(login); err != nil {
		return err
	}
	logins := []mail.Login{login}
	if withMailboxes {
		mailboxes, err := m.dir.MailboxLogins(login)
		if err != nil {
			return err
		}
		logins = append(logins, mailboxes...)
	}
	previous := m.logins
	m.logins = map[mail.Login]bool{}
	for _, l := range logins {
		m.logins[l] = previous == nil || previous[l]
	}
	return nil
}

// checkLogin rejects a mistyped login. It accepts that of a removed account, whose outbound mail stays queued.
func (m *sentMatcher) checkLogin(login mail.Login) error {
	if a, err := m.dir.Account(login); a != nil || err != nil { // an account with a corrupt record still exists
		return nil
	}
	isRetired, err := m.dir.LoginRetired(login)
	if isRetired || err != nil {
		return err
	}
	return mail.Failf(mail.NotFound, "there is no account %s", login)
}

func (m *sentMatcher) matches(msg *spool.Message) bool {
	sender := msg.Sender
	switch {
	case sender == nil, sender.Forwarded, !msg.Queue.IsOutbound():
		return false
	case m.hasServer && sender.Server != m.server:
		return false
	case m.logins == nil:
		return true
	}
	return m.logins[sender.Login] && SenderAccount(m.dir, msg) != "" // the login may have belonged to another customer
}
