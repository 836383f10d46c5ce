package host

import (
	"net"
	"testing"
	"time"
)

// A connected UDP socket accepts replies only from the address that it sent to.
func TestUDPReplyUsesRequestDestinationAsSource(t *testing.T) {
	for _, c := range []struct{ network, listen, dest string }{
		{"udp", ":0", "127.0.0.1"}, {"udp", ":0", "127.0.0.2"}, {"udp", ":0", "::1"},
		{"udp", "0.0.0.0:0", "127.0.0.3"}, {"udp", "[::]:0", "127.0.0.3"}, {"udp4", ":0", "127.0.0.4"}, {"udp6", ":0", "::1"},
		{"udp", "127.0.0.1:0", "127.0.0.1"},
	} {
		s, err := System().Net.ListenPacket(c.network, c.listen)
		if err != nil {
			t.Logf("%s %s: %v", c.network, c.listen, err) // the machine has no IPv6
			continue
		}
		defer s.Close()
		_, port, _ := net.SplitHostPort(s.LocalAddr().String())
		client, err := net.Dial("udp", net.JoinHostPort(c.dest, port))
		if err != nil {
			t.Logf("%s: %v", c.dest, err)
			continue
		}
		defer client.Close()
		client.SetDeadline(time.Now().Add(time.Minute))
		s.SetDeadline(time.Now().Add(time.Minute))
		if _, err := client.Write([]byte("question")); err != nil {
			t.Fatal(err)
		}
		b := make([]byte, 100)
		n, from, err := s.ReadFrom(b)
		if err != nil || string(b[:n]) != "question" || from.String() != client.LocalAddr().String() {
			t.Fatalf("%s %s: %q from %v, %v", c.listen, c.dest, b[:n], from, err)
		}
		if _, err := s.WriteTo([]byte("answer"), from); err != nil {
			t.Errorf("%s %s: %v", c.listen, c.dest, err)
		}
		if n, err := client.Read(b); err != nil || string(b[:n]) != "answer" {
			t.Errorf("%s on %s asked at %s: %q, %v", c.network, c.listen, c.dest, b[:n], err)
		}
	}
}
