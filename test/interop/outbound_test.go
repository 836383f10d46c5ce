package interop

import (
	"fmt"
	"net"
	"net/smtp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// slowConn is a connection that delays each write.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(50 * time.Millisecond)
	return c.Conn.Write(b)
}

// flakyServers returns handlers for unreliable remote mail servers, by domain. Each eventually accepts every
// message.
func flakyServers(onMessage func(domain string, m harness.ReceivedMessage)) map[string]func(net.Conn) {
	servers := map[string]func(net.Conn){}
	add := func(domain string, d harness.SMTPSink, handle func(d *harness.SMTPSink, c net.Conn)) {
		d.OnMessage = func(m harness.ReceivedMessage) { onMessage(domain, m) }
		servers[domain+".example"] = func(c net.Conn) { handle(&d, c) }
	}
	serveNormally := func(d *harness.SMTPSink, c net.Conn) { d.Serve(c) }
	var mu sync.Mutex
	rcpts, conns := 0, 0
	add("breaks-tls", harness.SMTPSink{Extensions: []string{"STARTTLS"}}, serveNormally) // offers STARTTLS but does not implement it
	add("defers-half", harness.SMTPSink{RejectRcpt: func(string) string {
		mu.Lock()
		defer mu.Unlock()
		if rcpts++; rcpts%2 == 1 {
			return "451 4.3.0 not this one"
		}
		return ""
	}}, serveNormally)
	add("hangs-up", harness.SMTPSink{}, func(d *harness.SMTPSink, c net.Conn) {
		mu.Lock()
		conns++
		disconnect := conns <= 3
		mu.Unlock()
		if disconnect {
			scriptedServer("220 hangs-up.example", "250 hangs-up.example", "250 ok", "close")(c)
			return
		}
		d.Serve(c)
	})
	add("is-slow", harness.SMTPSink{}, func(d *harness.SMTPSink, c net.Conn) { d.Serve(slowConn{c}) })
	return servers
}

// Outbound mail goes to servers that offer broken STARTTLS, defer every second message, disconnect after MAIL, or
// respond slowly. Each message arrives exactly once.
func TestMailArrivesAtFlakyRemoteServers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const perDomain = 10
	var mu sync.Mutex
	got := map[string]int{} // by domain and subject
	servers := flakyServers(func(domain string, m harness.ReceivedMessage) {
		_, subject, _ := strings.Cut(string(m.Body), "Subject: ")
		subject, _, _ = strings.Cut(subject, "\r\n")
		mu.Lock()
		defer mu.Unlock()
		got[domain+" "+subject]++
	})
	port, addrs := harness.FreePort(t), map[string]string{}
	for domain, handle := range servers {
		addrs[domain] = fmt.Sprint("127.0.4.", len(addrs)+1)
		listen(t, net.JoinHostPort(addrs[domain], port), handle)
	}
	s := startServer(t, harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "delivery.resolver": []string{startMXResolver(t, addrs)}, "delivery.smarthost": "",
		"delivery.outbound_port": port, "delivery.own_networks": []string{"127.0.0.0/8"}, "spool.outbound_retry_min": "1s"})
	s.addCustomer("jansen", "127.0.0.1:1")
	s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
	for i := range perDomain {
		var to []string
		for domain := range servers {
			to = append(to, "info@"+domain)
		}
		if err := smtp.SendMail(s.relayAddr(), nil, "jan@jansen.example", to, fmt.Appendf(nil, "From: jan@jansen.example\r\nSubject: message %d\r\n\r\nhello\r\n", i)); err != nil {
			t.Fatal(err)
		}
	}
	harness.Until(t, "all messages have arrived", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(got) == perDomain*len(servers)
	})
	for message, count := range got {
		if count != 1 {
			t.Errorf("%s came %d times", message, count)
		}
	}
	s.WaitEmpty("jansen") // nothing bounced
}

// startMXResolver starts a DNS server that gives each domain in addrs an MX host with that IP address. It returns
// the server's address.
func startMXResolver(t *testing.T, addrs map[string]string) string {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	started, done := make(chan struct{}), make(chan struct{})
	srv := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		name := q.Question[0].Name
		domain, isMX := strings.CutPrefix(strings.TrimSuffix(name, "."), "mx.")
		addr, text := addrs[domain], ""
		switch {
		case addr != "" && isMX && q.Question[0].Qtype == dns.TypeA:
			text = name + " 300 IN A " + addr
		case addr != "" && !isMX && q.Question[0].Qtype == dns.TypeMX:
			text = name + " 300 IN MX 10 mx." + name
		}
		if rr, err := dns.NewRR(text); err == nil && rr != nil {
			m.Answer = append(m.Answer, rr)
		}
		w.WriteMsg(m)
	})}
	go func() { srv.ActivateAndServe(); close(done) }()
	<-started
	t.Cleanup(func() { srv.Shutdown(); <-done })
	return conn.LocalAddr().String()
}
