package node

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/account/auth"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd"
)

// mistaken writes down that a customer's server has a wrong password: then none of its mail leaves, and its own log
// alone would tell. From elsewhere it may be somebody who guesses.
func (n *Node) mistaken(c relay.Client, from netip.Addr) {
	r := mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	if !n.isHis(c.Login, from.Unmap().WithZone("")) {
		r.Text += relay.FromElsewhere
	}
	n.witness.Refused(c, r, "", "")
}

// desk is where customers sign in, as SMTP wants to see it.
type desk struct {
	*auth.Desk
	turnedAway func(relay.Client, netip.Addr, error)
}

var _ smtpd.SignIn = desk{}

// Begin implements smtpd.SignIn.
func (d desk) Begin(ctx context.Context, mechanism string, client netip.Addr) (smtpd.Exchange, error) {
	x, err := d.Desk.Begin(ctx, mechanism, client)
	if err != nil {
		return nil, err
	}
	return exchange{x, d.turnedAway, client}, nil
}

// exchange tells of whom the desk turns away.
type exchange struct {
	auth.Exchange
	turnedAway func(relay.Client, netip.Addr, error)
	from       netip.Addr
}

// Next implements smtpd.Exchange.
func (x exchange) Next(response []byte) (challenge []byte, done bool, err error) {
	if challenge, done, err = x.Exchange.Next(response); err != nil {
		x.turnedAway(x.Client(), x.from, err)
	}
	return challenge, done, err
}

// turnedAway writes down who could not log in at a place of the customer's: he calls because "nobody can send", and an
// old telephone there may be why. What strangers guess elsewhere says nothing about him.
func (n *Node) turnedAway(c relay.Client, from netip.Addr, err error) {
	var e *mail.Error
	if c.Login == "" || !errors.As(err, &e) {
		return
	}
	var r mail.Reply
	switch {
	case e.Kind == mail.Limit && strings.Contains(e.Error(), auth.TooManyWrong): // the desk may be busy, too
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: auth.TooManyWrong}
	case e.Kind == mail.Conflict:
		r = mail.Reply{Code: 454, Status: mail.Status{4, 7, 0}, Text: "the secret was revoked"}
	case e.Kind == mail.Denied && e.Status == mail.Status{} && c.Server == "": // of a server mistaken has told
		r = mail.Reply{Code: 535, Status: mail.Status{5, 7, 8}, Text: "username or password is wrong"}
	default:
		return
	}
	if from = from.Unmap().WithZone(""); n.isHis(c.Login, from) {
		r.Text += fmt.Sprintf(", from <%s>", from)
		n.witness.Refused(c, r, "", "")
	}
}

// isHis reports an address that a customer has, or has logged in from.
func (n *Node) isHis(login mail.Login, a netip.Addr) bool {
	if n.signin.AtHome(login, a) {
		return true
	}
	if owner, err := n.cluster.Directory().ByAddress(a); err == nil && owner == login {
		return true
	}
	if c, ok, err := n.cluster.Relay().ByAddress(a); err == nil && ok && c.Login == login {
		return true
	}
	p, err := n.cluster.Directory().Presence(login, n.cluster.Now(), n.cluster.Settings().Limits.SessionLife)
	return err == nil && slices.ContainsFunc(p.Sessions, func(s directory.Session) bool { return s.Live() && s.Address == a })
}
