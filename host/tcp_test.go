package host

import (
	"io"
	"net"
	"runtime"
	"testing"
	"time"
)

func TestUnackedCountsSendQueue(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("known on Linux only")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.Write([]byte("HELO\r\n"))
	for deadline := time.Now().Add(time.Minute); Unacked(c) != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("what the other side's system has taken counts")
		}
	}
	SetKeepAlive(c, time.Second)
	time.Sleep(3 * time.Second)
	if _, err := c.Write([]byte("NOOP\r\n")); err != nil {
		t.Fatal("a program that is slow counts as gone:", err)
	}
	fillSocketBuffers(c)
	if Unacked(c) == 0 {
		t.Error("Unacked = 0 although the peer's buffer is full")
	}
}

// fillSocketBuffers writes to a peer that does not read until the buffers on both sides are full, and returns the
// number of bytes sent. It waits for three consecutive timeouts, because a stalled machine can cause a single one.
func fillSocketBuffers(c net.Conn) (sent int) {
	for timeouts := 0; timeouts < 3; {
		c.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		n, err := c.Write(make([]byte, 1<<16))
		sent += n
		if timeouts++; err == nil {
			timeouts = 0
		}
	}
	return sent
}

// A message whose end is still in the send queue must not be completed after Abort.
func TestAbortDiscardsUnsentData(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for _, c := range []struct {
		name     string
		end      func(net.Conn) error
		complete bool
	}{{"a close", net.Conn.Close, true}, {"an abort", Abort, false}} {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		server, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		sent := fillSocketBuffers(client)
		c.end(client)
		got, _ := io.Copy(io.Discard, server)
		if complete := got == int64(sent); complete != c.complete {
			t.Errorf("after %s %d of %d octets arrived", c.name, got, sent)
		}
		server.Close()
	}
}
