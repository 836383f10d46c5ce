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

// slowly answers after a while.
type slowly struct{ net.Conn }

func (c slowly) Write(b []byte) (int, error) {
	time.Sleep(50 * time.Millisecond)
	return c.Conn.Write(b)
}

// moodyServers are mail servers in the world, by their domain. Each takes every message in the end.
func moodyServers(take func(domain string, m harness.ReceivedMessage)) map[string]func(net.Conn) {
	servers := map[string]func(net.Conn){}
	add := func(domain string, d harness.SMTPSink, hold func(d *harness.SMTPSink, c net.Conn)) {
		d.OnMessage = func(m harness.ReceivedMessage) { take(domain, m) }
		servers[domain+".example"] = func(c net.Conn) { hold(&d, c) }
	}
	plainly := func(d *harness.SMTPSink, c net.Conn) { d.Serve(c) }
	var mu sync.Mutex
	asked, came := 0, 0
	add("breaks-tls", harness.SMTPSink{Extensions: []string{"STARTTLS"}}, plainly) // which it cannot speak
	add("defers-half", harness.SMTPSink{RejectRcpt: func(string) string {
		mu.Lock()
		defer mu.Unlock()
		if asked++; asked%2 == 1 {
			return "451 4.3.0 not this one"
		}
		return ""
	}}, plainly)
	add("hangs-up", harness.SMTPSink{}, func(d *harness.SMTPSink, c net.Conn) {
		mu.Lock()
		came++
		leaves := came <= 3
		mu.Unlock()
		if leaves {
			script("220 hangs-up.example", "250 hangs-up.example", "250 ok", "close")(c)
			return
		}
		d.Serve(c)
	})
	add("is-slow", harness.SMTPSink{}, func(d *harness.SMTPSink, c net.Conn) { d.Serve(slowly{c}) })
	return servers
}

// A customer's mail meets servers that promise TLS and cannot speak it, put off every second message,
// hang up after MAIL, and take their time. All of it arrives, each message once.
func TestMailArrivesAtMoodyServersInTheWorld(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const each = 10
	var mu sync.Mutex
	got := map[string]int{} // by domain and subject
	servers := moodyServers(func(domain string, m harness.ReceivedMessage) {
		_, subject, _ := strings.Cut(string(m.Body), "Subject: ")
		subject, _, _ = strings.Cut(subject, "\r\n")
		mu.Lock()
		defer mu.Unlock()
		got[domain+" "+subject]++
	})
	port, addrs := harness.FreePort(t), map[string]string{}
	for domain, hold := range servers {
		addrs[domain] = fmt.Sprint("127.0.4.", len(addrs)+1)
		listen(t, net.JoinHostPort(addrs[domain], port), hold)
	}
	s := serve(t, harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "delivery.resolver": []string{namesOf(t, addrs)}, "delivery.smarthost": "",
		"delivery.out_port": port, "delivery.own_networks": []string{"127.0.0.0/8"}, "spool.out_retry_first": "1s"})
	s.customer("jansen", "127.0.0.1:1")
	s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
	for i := range each {
		var to []string
		for domain := range servers {
			to = append(to, "info@"+domain)
		}
		if err := smtp.SendMail(s.relay(), nil, "jan@jansen.example", to, fmt.Appendf(nil, "From: jan@jansen.example\r\nSubject: message %d\r\n\r\nhello\r\n", i)); err != nil {
			t.Fatal(err)
		}
	}
	harness.Until(t, "all messages have arrived", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(got) == each*len(servers)
	})
	for message, times := range got {
		if times != 1 {
			t.Errorf("%s came %d times", message, times)
		}
	}
	s.WaitEmpty("jansen") // nothing came back to him
}

// namesOf is a name server that knows where the mail of some domains goes.
func namesOf(t *testing.T, addrs map[string]string) string {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	up, done := make(chan struct{}), make(chan struct{})
	srv := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(up) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		name := q.Question[0].Name
		domain, host := strings.CutPrefix(strings.TrimSuffix(name, "."), "mx.")
		addr, text := addrs[domain], ""
		switch {
		case addr != "" && host && q.Question[0].Qtype == dns.TypeA:
			text = name + " 300 IN A " + addr
		case addr != "" && !host && q.Question[0].Qtype == dns.TypeMX:
			text = name + " 300 IN MX 10 mx." + name
		}
		if rr, err := dns.NewRR(text); err == nil && rr != nil {
			m.Answer = append(m.Answer, rr)
		}
		w.WriteMsg(m)
	})}
	go func() { srv.ActivateAndServe(); close(done) }()
	<-up
	t.Cleanup(func() { srv.Shutdown(); <-done })
	return conn.LocalAddr().String()
}
