package queues

import (
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// setHeldFor limits the matcher to the mail that was held because a sending server was unsafe. text is LOGIN/SERVER,
// or LOGIN for all servers of an account.
func (s *Search) setHeldFor(m *Matcher, text string) error {
	if text == "" {
		return nil
	}
	client, hasServer, err := parseServer(text)
	if err != nil {
		return mail.InvalidField("held_for", "%w", err)
	}
	if m.State == "" {
		m.State = wire.StateHold // only queues with holds are searched
	}
	dir := s.Node.Directory()
	servers := relay.Reader{R: dir.R}
	m.isHeldFor = func(msg *spool.Message) bool {
		if msg.Hold == nil || msg.Hold.By != relay.Actor {
			return false
		}
		sender := SenderAccount(dir, msg)
		if sender == "" {
			return false
		}
		isNamed := !hasServer || msg.Sender.Server == client.Server
		if !isNamed && !servers.IsFormerServer(relay.Client{Login: sender, Server: msg.Sender.Server}) {
			return false
		}
		owner, _ := dir.Customer(sender) // a blocked password blocks the account's user mailboxes too
		return sender == client.Login || owner == client.Login
	}
	return nil
}

// CountHeldFor returns the number of queued messages that match a value of wire.Filter.HeldFor.
func (s *Search) CountHeldFor(c endpoint.Caller, server string) (n int, err error) {
	m, err := s.newMatcher(c, &wire.Filter{HeldFor: server}, s.Node.Now().Std())
	if err != nil {
		return 0, err
	}
	for range s.find(m, Cursor{}, &err) {
		n++
	}
	return n, err
}
