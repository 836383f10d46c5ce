package smtpd

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// Every rejection is logged exactly once, whatever the command, and can be found by the sender's address.
func TestEachRefusalIsInTheLog(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxErrors, f.cfg.MaxMessage = 1000, 64<<10
	f.serve()
	c := f.dial()
	defer c.Close()
	c.want("220")
	for i, tt := range []struct{ cmd, reply, stage string }{
		{"MAIL FROM:<anna@a.example>", "503", "mail"},
		{"EHLO pc", "250", ""},
		{"MAIL FROM:<anna@exa mple.net>", "501", "mail"},
		{"MAIL FROM:<anna@a.example> RET=FULL RET=FULL", "501", "mail"},
		{"MAIL FROM:<anna@a.example> FOO=1", "555", "mail"},
		{"MAIL FROM:<anna@a.example> SIZE=90000000", "552", "mail"},
		{"DATA", "503", "data"},
		{"MAIL FROM:<anna@a.example>", "250", ""},
		{"RCPT TO:<jansen@elsewhere.example>", "554", "rcpt"},
		{"RCPT TO:<jansen@customer.example> NOTIFY=x", "501", "rcpt"},
		{"DATA", "554", "data"},
		{"BDAT 3\r\nx\r\nBDAT 3 LAST\r\ny", "554", "data"},
		{"FOO", "500", "command"},
		{"ETRN customer.example", "502", "command"},
		{"RCPT TO:<jansen@customer.example>", "250", ""},
		{fmt.Sprintf("BDAT 70002 LAST\r\n%70000s", ""), "552", "data"},
		{"QUIT now", "501", "command"},
	} {
		f.mu.Lock()
		f.log.Reset()
		f.mu.Unlock()
		c.cmd(tt.cmd, tt.reply)
		if strings.HasPrefix(tt.cmd, "BDAT 3\r") {
			c.want("554")
		}
		f.mu.Lock()
		log := f.log.String()
		f.mu.Unlock()
		var want int
		if tt.stage != "" {
			want = 1
		}
		if strings.Count(log, "msg=refused") != want || want == 1 && (!strings.Contains(log, "stage="+tt.stage+" ") || !strings.Contains(log, `reply="`+tt.reply)) ||
			(tt.stage == "mail" || tt.stage == "rcpt") && !strings.Contains(log, "anna@") {
			t.Errorf("%d, %.60q: the log has %s", i, tt.cmd, log)
		}
	}
}

// Rejections that do not count as errors must not fill the disk with log lines.
func TestOneConnectionDoesNotFillTheLog(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxErrors, f.cfg.MaxRejected = 5, 5
	f.serve()
	c := f.dial()
	defer c.Close()
	c.want("220")
	c.cmd("EHLO pc", "250")
	for range 50 {
		c.cmd("MAIL FROM:<anna@a.example> SIZE=90000000", "552")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if log := f.log.String(); strings.Count(log, "msg=refused") != 10 || strings.Count(log, "too many rejections") != 1 {
		t.Error(log)
	}
}

func TestRejectedConnectionIsLoggedOnce(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxPerAddress = 1
	f.serve()
	first := f.dial()
	defer first.Close()
	first.want("220")
	for range 3 {
		c := f.dial()
		c.want("421 4.7.0")
		c.Close()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if log := f.log.String(); strings.Count(log, "msg=refused client=127.0.0.1 stage=connection") != 1 {
		t.Error(log)
	}
}

// Load balancers and monitors connect every few seconds, and disconnect in various ways.
func TestHealthChecksAreNotLogged(t *testing.T) {
	f := newFixture(t).serve()
	for _, cmds := range [][]string{nil, {"QUIT"}, {"EHLO monitor", "QUIT"}, {"EHLO monitor"}, {"NOOP"}} {
		for _, abruptly := range []bool{false, true} {
			c := f.dial()
			c.want("220")
			for _, line := range cmds {
				c.cmd(line, "2")
			}
			if tcp, ok := c.Conn.(*net.TCPConn); ok && abruptly {
				tcp.SetLinger(0)
			}
			c.Close()
		}
	}
	for f.counter("sessions", "") != 0 {
		time.Sleep(time.Millisecond)
	}
	f.stop()
	if log := f.log.String(); log != "" {
		t.Errorf("they are in the log:\n%s", log)
	}
}
