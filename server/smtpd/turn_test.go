package smtpd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"

	"bsmtpd/mail"
)

// asker knows all clients by their address: they are an account's. Four messages wait for
// the owner of customer.example, and other domains are not the account's.
type asker struct {
	login mail.Login

	mu  sync.Mutex
	did []string
}

var _ Turn = (*asker)(nil)

func (a *asker) AccountByAddress(netip.Addr) (mail.Login, error) { return a.login, nil }

func (a *asker) ETRN(_ context.Context, login mail.Login, name string) (waiting int64, err error) {
	a.note("asked for %s by %s", name, login)
	switch strings.ToLower(strings.TrimPrefix(name, "@")) {
	case "customer.example":
		return 4, nil
	case "empty.example":
		return 0, nil
	case "held.example":
		return 0, mail.Fail(mail.Conflict, "the provider has put delivery on hold")
	case "slow.example":
		return 0, mail.Fail(mail.Unavailable, "no leader")
	case "no domain":
		return 0, mail.Fail(mail.Invalid, "the domain has a blank")
	}
	return 0, mail.Fail(mail.Denied, "not a domain of "+string(login))
}

func (a *asker) ATRN(_ context.Context, login mail.Login, names string) (push func(c net.Conn, stop <-chan struct{}), err error) {
	a.note("%s collects %q", login, names)
	switch names {
	case "", "customer.example", "customer.example,other.example":
		return func(c net.Conn, _ <-chan struct{}) { a.visit(c) }, nil
	case "empty.example":
		return nil, mail.Fail(mail.NotFound, "no mail")
	case "slow.example":
		return nil, mail.Fail(mail.Unavailable, "no leader")
	}
	return nil, mail.Fail(mail.Denied, names+" is no domain of account "+string(login))
}

// visit is a push: it hears the greeting and leaves.
func (a *asker) visit(c net.Conn) {
	line, _ := bufio.NewReader(c).ReadString('\n')
	a.note("greeted with %q", line)
	io.WriteString(c, "QUIT\r\n")
	c.Close()
}

func (a *asker) Wake(_ context.Context, login mail.Login) { a.note("woken by %s", login) }

func (a *asker) note(format string, args ...any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.did = append(a.did, fmt.Sprintf(format+"\n", args...))
}

// told gives what was done since the last call.
func (a *asker) told() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer func() { a.did = nil }()
	return strings.Join(a.did, "")
}
