package soak

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"syscall"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
)

// stay lets the next weeks pass until Ctrl-C, with doors through which people reach the provider.
func (h *house) stay() error {
	for i, door := range doors() {
		l, err := netns.Door(i)
		if err != nil {
			return err
		}
		go pass(l, h.nodes[0].addr(door.port))
	}
	if err := h.people(); err != nil {
		return err
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	stop := make(chan struct{})
	go func() { <-interrupted; close(stop) }()
	_, over := h.days(stop)
	<-stop
	over()
	return nil
}

// door leads from the machine outside to a port of the first node.
type door struct {
	addr string
	port int
	what string
}

func doors() []door {
	first := netip.MustParseAddrPort(*pages)
	next := func(n uint16) string { return netip.AddrPortFrom(first.Addr(), first.Port()+n).String() }
	return []door{{next(0), 8025, "pages and API"}, {next(1), 25, "SMTP for mail to customers"}, {next(2), 587, "SMTP for mail of customers"}}
}

// pass copies octets between whoever comes through a door and an address in here.
func pass(door net.Listener, to string) {
	for {
		c, err := door.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			inside, err := net.Dial("tcp", to)
			if err != nil {
				return
			}
			defer inside.Close()
			go func() { io.Copy(inside, c); inside.(*net.TCPConn).CloseWrite() }()
			io.Copy(c, inside)
		}()
	}
}

// people makes those who may log in, and tells who they are.
func (h *house) people() error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	api := h.nodes[0].API
	fmt.Printf("\nThe provider stays up, and the next week begins. Ctrl-C ends it.\n\n")
	for _, d := range doors() {
		fmt.Printf("  %-28s %s\n", d.what, d.addr)
	}
	fmt.Printf("  %-28s bin/bsmtpd queue summary --data %s\n\n  %-12s %-12s %s\n", "commands", h.nodes[0].Data, "AS", "NAME", "PASSWORD")
	for _, p := range [][2]string{{"marloes", "operator"}, {"anna", "helpdesk"}, {"netwerkhulp", "partner"}} {
		set, err := api.PutPerson(ctx, p[0], wire.PutPerson{Role: p[1], Generate: true})
		if err != nil {
			return err
		}
		fmt.Printf("  %-12s %-12s %s\n", p[1], p[0], set.Secret)
	}
	for _, login := range []mail.Login{"jansen", "bakker", "brouwer"} {
		if err := api.SetPartner(ctx, login, "netwerkhulp"); err != nil {
			return err
		}
		set, err := api.SetPassword(ctx, login, "", wire.SetPassword{})
		if err != nil {
			return err
		}
		fmt.Printf("  %-12s %-12s %s\n", "customer", login, set.Secret)
	}
	fmt.Println()
	return nil
}
