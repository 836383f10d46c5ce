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

// runInteractive keeps generating traffic until Ctrl-C, and forwards ports from the host so that a user can explore
// the provider.
func (pr *provider) runInteractive() error {
	for i, fwd := range portForwards() {
		l, err := netns.HostListener(i)
		if err != nil {
			return err
		}
		go proxy(l, pr.nodes[0].addr(fwd.port))
	}
	if err := pr.createUsers(); err != nil {
		return err
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	stop := make(chan struct{})
	go func() { <-interrupted; close(stop) }()
	_, wait := pr.startTraffic(stop)
	<-stop
	wait()
	return nil
}

// portForward maps an address on the host to a port of the first node.
type portForward struct {
	addr        string
	port        int
	description string
}

func portForwards() []portForward {
	first := netip.MustParseAddrPort(*portalAddr)
	next := func(n uint16) string { return netip.AddrPortFrom(first.Addr(), first.Port()+n).String() }
	return []portForward{{next(0), 8025, "pages and API"}, {next(1), 25, "SMTP for mail to customers"}, {next(2), 587, "SMTP for mail of customers"}}
}

// proxy forwards each connection from a host listener to an address inside the namespace.
func proxy(listener net.Listener, to string) {
	for {
		c, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			upstream, err := net.Dial("tcp", to)
			if err != nil {
				return
			}
			defer upstream.Close()
			go func() { io.Copy(upstream, c); upstream.(*net.TCPConn).CloseWrite() }()
			io.Copy(c, upstream)
		}()
	}
}

// createUsers creates portal users and prints their credentials and the addresses to connect to.
func (pr *provider) createUsers() error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	api := pr.nodes[0].API
	fmt.Printf("\nThe provider stays up, and the next week begins. Ctrl-C ends it.\n\n")
	for _, fwd := range portForwards() {
		fmt.Printf("  %-28s %s\n", fwd.description, fwd.addr)
	}
	fmt.Printf("  %-28s bin/bsmtpd queue summary --data %s\n\n  %-12s %-12s %s\n", "commands", pr.nodes[0].Data, "AS", "NAME", "PASSWORD")
	for _, user := range [][2]string{{"marloes", "operator"}, {"anna", "helpdesk"}, {"netwerkhulp", "partner"}} {
		set, err := api.PutUser(ctx, user[0], wire.PutUser{Role: user[1], Generate: true})
		if err != nil {
			return err
		}
		fmt.Printf("  %-12s %-12s %s\n", user[1], user[0], set.Secret)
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
