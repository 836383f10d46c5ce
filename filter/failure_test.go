package filter_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/measure"
)

// Malformed mail is tagged, and mail with content that was not inspected is quarantined.
func TestWhatCannotBeReadIsNotClean(t *testing.T) {
	multipart := func(boundary string) string {
		return "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=" + boundary + "\r\n\r\n"
	}
	deep := ""
	for i := range 200 {
		deep += fmt.Sprintf("Content-Type: multipart/mixed; boundary=b%d\r\n\r\n--b%d\r\n", i, i)
	}
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60")
		for name, msg := range map[string]string{
			"10,000 parts":                multipart("b") + strings.Repeat("--b\r\nContent-Type: text/html; charset=utf-7\r\n\r\n<p>x\r\n", 10_001) + "--b--\r\n",
			"a boundary that never comes": multipart("b") + strings.Repeat("--c\r\nContent-Type: text/plain\r\n\r\nx\r\n", 1000),
			"parts within parts":          deep,
			"thousands of fields":         strings.Repeat("X: y\r\n", 10_000) + "\r\nx\r\n",
			"for some programs a text":    "Content-Type: text/plain\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\nx\r\n",
			"a message in pieces":         "Content-Type: message/partial; id=x; number=1; total=2\r\n\r\nx\r\n",
		} {
			fx.sendExpect(externalIP, anna, msg, jansen, "250")
			want := history.Quarantine
			if name == "a boundary that never comes" || name == "for some programs a text" {
				want = history.Accept
			}
			if c := fx.takeOne(); c.decision.Verdict != want || !strings.Contains(c.decision.Reason, "cannot parse the MIME structure") || !strings.HasSuffix(c.data, msg) {
				t.Errorf("%s: %+v", name, c.decision)
			}
		}
		fx.setPolicy("jansen", "unscanned=quarantine")
		fx.sendExpect(externalIP, anna, multipart("b")+"x\r\n", jansen, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("it is in %s", c.queue)
		}
		fx.sendExpect(externalIP, anna, strings.Repeat("X-Filler: "+strings.Repeat("x", 900)+"\r\n", 3000), jansen, "552 5.3.4")
	})
}

func TestStagePanicDoesNotBlockMail(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true)
		fx.addCustomer("smit", false)
		fx.sendExpect(externalIP, anna, "From: x@panic.example\r\nSubject: x\r\n\r\n", []string{jansen[0], "x@smit.example"}, "250")
		all := fx.takeCopies()
		if len(all) != 2 || all[0].decision.Verdict != history.Quarantine || !strings.HasPrefix(all[0].decision.Reason, "internal filter error (proof)") || all[1].decision.Verdict != history.Accept {
			t.Errorf("%+v", all)
		}
		if n := fx.counterValue("filter_panics_total", ""); n != 1 || !strings.Contains(fx.log.text(), "a bug in the way of _dmarc.panic.example") {
			t.Errorf("%v are counted, and the log has %s", n, fx.log.text())
		}
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Accept {
			t.Errorf("the next one: %+v", c.decision)
		}
	})
}

func TestMisbehavingScanners(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableRspamd(c); c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60") // the odd subjects must not decide
		healthy := fakeClamd(func(string) string { return "stream: OK" })
		for name, handler := range map[string]func(net.Conn){
			"it restarts in the middle": func(c net.Conn) { io.ReadFull(c, make([]byte, 50)) },
			"it answers garbage":        fakeClamd(func(string) string { return "\xff\x1b[2J" }),
			"it answers without end": func(c net.Conn) {
				go io.Copy(io.Discard, c)
				for err := error(nil); err == nil; {
					_, err = c.Write([]byte("x"))
				}
			},
		} {
			fx.net.handle("clamd:3310", handler)
			fx.net.handle("rspamd:11333", fakeRspamd(nil))
			msg := strings.Replace(sampleMessage, "the order", name, 1)
			fx.sendExpect(externalIP, anna, msg, jansen, "451 4.7.1")
			fx.net.handle("clamd:3310", healthy)
			fx.net.handle("rspamd:11333", handler)
			time.Sleep(time.Minute) // let a health check succeed
			fx.sendExpect(externalIP, anna, msg, jansen, "250")
			if c := fx.takeOne(); c.decision.Verdict != history.Accept || !strings.Contains(c.decision.Reason, "not scanned by rspamd") {
				t.Errorf("%s: %+v", name, c.decision)
			}
		}
	})
}

// Such a message is eventually quarantined. Otherwise it would be deferred until it bounces.
func TestAMessageThatTheScannerNeverSurvives(t *testing.T) {
	runFixture(t, func(c *config.Config) { c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.net.handle("clamd:3310", fakeClamd(func(msg string) string {
			if strings.Contains(msg, "POISON") {
				return "" // disconnect without a reply
			}
			return "stream: OK"
		}))
		fx.addCustomer("jansen", true)
		poison := strings.Replace(sampleMessage, "ten boxes", "ten boxes of POISON", 1)
		for range 2 {
			fx.sendExpect(externalIP, anna, poison, jansen, "451 4.7.1")
			time.Sleep(time.Minute)
			fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250") // other mail is not delayed
		}
		fx.takeCopies()
		fx.sendExpect(externalIP, anna, poison, jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Quarantine || !strings.Contains(c.decision.Reason, "not scanned by clamd") {
			t.Errorf("%+v", c.decision)
		}
	})
}

// discardingClamd returns a clamd handler that discards a message of any size and reports it as clean.
func discardingClamd(read *int) func(net.Conn) {
	return func(c net.Conn) {
		buf := make([]byte, 64<<10)
		for last := [4]byte{1}; last != [4]byte{}; {
			n, err := c.Read(buf)
			if err != nil {
				return
			}
			if *read += n; n >= 4 {
				copy(last[:], buf[n-4:n])
			}
		}
		io.WriteString(c, "stream: OK\x00")
	}
}

// The allocated bytes include garbage, so they are an upper bound on the memory in use at any time.
func TestALargeMessageCostsLittleMemory(t *testing.T) {
	measure.OneProcessor(t)
	const size = 50_000_000
	temp := t.TempDir()
	runCustomFixture(t, func(fx *fixture) { fx.keepBodies, fx.fs, fx.tempDir = false, host.System().FS, temp }, func(c *config.Config) {
		c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage = "clamd:3310", 100_000_000
		c.SMTPD.MaxMessage, c.SMTPD.MaxBodyMemory, c.SMTPD.BodyBufferSize = 60_000_000, 4<<20, 1<<20
	}, func(fx *fixture) {
		read := 0
		fx.net.handle("clamd:3310", discardingClamd(&read))
		fx.addCustomer("jansen", true, "spam-score=100")
		c := fx.dial(externalIP)
		defer c.Close()
		c.readReply()
		c.cmd("EHLO mail.world.example")
		c.cmd("MAIL FROM:<%s>", anna)
		c.cmd("RCPT TO:<%s>", jansen[0])
		line := strings.Repeat("QUJD", 18) + "\r\n"
		head := "From: anna@world.example\r\nTo: info@jansen.example\r\nSubject: photos\r\nMessage-ID: <1@world.example>\r\nDate: Sat, 1 Jan 2000 10:00:00 +0000\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n" +
			"--b\r\nContent-Type: text/plain\r\n\r\nhere they are\r\n--b\r\nContent-Type: image/jpeg\r\nContent-Transfer-Encoding: base64\r\n\r\n"
		piece := []byte(strings.Repeat(line, 1000))
		pieces := size / len(piece)
		cost := measure.Cold(t, 1, func() {
			if _, err := fmt.Fprintf(c, "BDAT %d LAST\r\n%s", len(head)+pieces*len(piece)+len("--b--\r\n"), head); err != nil {
				t.Fatal(err)
			}
			for range pieces {
				if _, err := c.Write(piece); err != nil {
					t.Fatal(err)
				}
			}
			io.WriteString(c, "--b--\r\n")
			if r := c.readReply(); !strings.HasPrefix(r, "250") {
				t.Fatal(r)
			}
		})
		measure.AtMost(t, "allocated bytes", cost.Bytes, 3400<<10)
		if c := fx.takeOne(); c.decision.Verdict != history.Accept || read < pieces*len(piece) {
			t.Errorf("%+v, and the scanner has read %d bytes", c.decision, read)
		}
	})
}

// Otherwise mail would be deferred until it bounces, although the scanner works.
func TestScannerFailingOnlyHealthChecksDoesNotBlockMail(t *testing.T) {
	for name, onHealthCheck := range map[string]func(net.Conn) string{
		"it hangs up at them": func(net.Conn) string { return "" },
		"it is slow":          func(net.Conn) string { time.Sleep(12 * time.Second); return "stream: OK" },
		"it never answers":    func(net.Conn) string { time.Sleep(2 * time.Minute); return "" },
	} {
		runFixture(t, func(c *config.Config) { c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
			fx.addCustomer("jansen", true)
			fx.sendExpect(externalIP, anna, sampleMessage, jansen, "451 4.7.1")
			time.Sleep(15 * time.Minute)
			// let through to test the scanner, which is still down
			fx.sendExpect(externalIP, anna, sampleMessage, jansen, "451 4.7.1 the message")
			fx.net.handle("clamd:3310", func(c net.Conn) {
				fakeClamd(func(msg string) string {
					if strings.Contains(msg, "does the filter work?") {
						return onHealthCheck(c)
					}
					return "stream: OK"
				})(c)
			})
			time.Sleep(15 * time.Minute)
			fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
			for range 10 {
				time.Sleep(time.Minute)
				if r := fx.send(externalIP, anna, sampleMessage, jansen...); !strings.HasPrefix(r, "250") {
					t.Errorf("%s: %s", name, r)
				}
			}
			time.Sleep(time.Hour)
		})
	}
}

// Otherwise a sender whose DNS record crashes a library could never deliver mail.
func TestEnvelopeCheckPanicDoesNotBlockMail(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "greylist=on")
		fx.sendExpect(externalIP, "x@panic.example", sampleMessage, jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Quarantine || fx.counterValue("filter_panics_total", "") < 2 {
			t.Errorf("%+v", c.decision)
		}
	})
}
