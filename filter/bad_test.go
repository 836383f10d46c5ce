package filter_test

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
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
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true)
		for what, text := range map[string]string{
			"10,000 parts":                multipart("b") + strings.Repeat("--b\r\nContent-Type: text/html; charset=utf-7\r\n\r\n<p>x\r\n", 10_001) + "--b--\r\n",
			"a boundary that never comes": multipart("b") + strings.Repeat("--c\r\nContent-Type: text/plain\r\n\r\nx\r\n", 1000),
			"parts within parts":          deep,
			"thousands of fields":         strings.Repeat("X: y\r\n", 10_000) + "\r\nx\r\n",
			"for some programs a text":    "Content-Type: text/plain\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\nx\r\n",
			"a message in pieces":         "Content-Type: message/partial; id=x; number=1; total=2\r\n\r\nx\r\n",
		} {
			w.sends(stranger, anna, text, jansen, "250")
			want := history.Quarantine
			if what == "a boundary that never comes" || what == "for some programs a text" {
				want = history.Tag
			}
			if c := w.one(); c.part.Verdict != want || !strings.Contains(c.part.Reason, "cannot parse the MIME structure") || !strings.HasSuffix(c.text, text) {
				t.Errorf("%s: %+v", what, c.part)
			}
		}
		w.wants("jansen", "unscanned=quarantine")
		w.sends(stranger, anna, multipart("b")+"x\r\n", jansen, "250")
		if c := w.one(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("it is in %s", c.queue)
		}
		w.sends(stranger, anna, strings.Repeat("X-Filler: "+strings.Repeat("x", 900)+"\r\n", 3000), jansen, "552 5.3.4")
	})
}

func TestABugInAStageKeepsNobodysMailOut(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true)
		w.customer("smit", false)
		w.sends(stranger, anna, "From: x@panic.example\r\nSubject: x\r\n\r\n", []string{jansen[0], "x@smit.example"}, "250")
		all := w.came()
		if len(all) != 2 || all[0].part.Verdict != history.Quarantine || !strings.HasPrefix(all[0].part.Reason, "internal filter error (proof)") || all[1].part.Verdict != history.Accept {
			t.Errorf("%+v", all)
		}
		if n := w.counted("filter_panics_total", ""); n != 1 || !strings.Contains(w.log.text(), "a bug in the way of _dmarc.panic.example") {
			t.Errorf("%v are counted, and the log has %s", n, w.log.text())
		}
		w.sends(stranger, anna, letter, jansen, "250")
		if c := w.one(); c.part.Verdict != history.Accept {
			t.Errorf("the next one: %+v", c.part)
		}
	})
}

func TestEnginesThatDoNotDoWell(t *testing.T) {
	tell(t, func(c *config.Config) { scored(c); c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
		w.customer("jansen", true)
		healthy := clamd(func(string) string { return "stream: OK" })
		for what, play := range map[string]func(net.Conn){
			"it restarts in the middle": func(c net.Conn) { io.ReadFull(c, make([]byte, 50)) },
			"it answers garbage":        clamd(func(string) string { return "\xff\x1b[2J" }),
			"it answers without end": func(c net.Conn) {
				go io.Copy(io.Discard, c)
				for err := error(nil); err == nil; {
					_, err = c.Write([]byte("x"))
				}
			},
		} {
			w.net.plays("clamd:3310", play)
			w.net.plays("rspamd:11333", scores(nil))
			text := strings.Replace(letter, "the order", what, 1)
			w.sends(stranger, anna, text, jansen, "451 4.7.1")
			w.net.plays("clamd:3310", healthy)
			w.net.plays("rspamd:11333", play)
			time.Sleep(time.Minute) // it is tried until it works
			w.sends(stranger, anna, text, jansen, "250")
			if c := w.one(); c.part.Verdict != history.Tag || !strings.Contains(c.part.Reason, "not scanned by rspamd") {
				t.Errorf("%s: %+v", what, c.part)
			}
		}
	})
}

// Else it would come again until its sender gives up.
func TestAMessageThatTheScannerNeverSurvives(t *testing.T) {
	tell(t, func(c *config.Config) { c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
		w.net.plays("clamd:3310", clamd(func(text string) string {
			if strings.Contains(text, "POISON") {
				return "" // and hangs up
			}
			return "stream: OK"
		}))
		w.customer("jansen", true)
		poison := strings.Replace(letter, "ten boxes", "ten boxes of POISON", 1)
		for range 2 {
			w.sends(stranger, anna, poison, jansen, "451 4.7.1")
			time.Sleep(time.Minute)
			w.sends(stranger, anna, letter, jansen, "250") // nobody else has to wait
		}
		w.came()
		w.sends(stranger, anna, poison, jansen, "250")
		if c := w.one(); c.part.Verdict != history.Quarantine || !strings.Contains(c.part.Reason, "not scanned by clamd") {
			t.Errorf("%+v", c.part)
		}
	})
}

// pour is an engine that reads a message, however large, and is content with it.
func pour(read *int) func(net.Conn) {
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

func TestALargeMessageCostsLittleMemory(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // the peak includes garbage, so it depends on GOGC
	const size = 50_000_000
	var least, most uint64
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() { // outside of the bubble, where time passes
		defer close(stopped)
		for {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			if least == 0 {
				least = m.HeapAlloc
			}
			most = max(most, m.HeapAlloc)
			select {
			case <-stop:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	}()
	temp := t.TempDir()
	tellIn(t, func(w *world) { w.keep, w.fs, w.temp = false, host.System().FS, temp }, func(c *config.Config) {
		c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage = "clamd:3310", 100_000_000
		c.SMTPD.MaxMessage, c.SMTPD.MaxBodyMemory, c.SMTPD.SpillAt = 60_000_000, 4<<20, 1<<20
	}, func(w *world) {
		read := 0
		w.net.plays("clamd:3310", pour(&read))
		w.customer("jansen", true, "spam-score=100")
		c := w.dial(stranger)
		defer c.Close()
		c.reply()
		c.say("EHLO mail.world.example")
		c.say("MAIL FROM:<%s>", anna)
		c.say("RCPT TO:<%s>", jansen[0])
		line := strings.Repeat("QUJD", 18) + "\r\n"
		head := "From: anna@world.example\r\nTo: info@jansen.example\r\nSubject: photos\r\nMessage-ID: <1@world.example>\r\nDate: Sat, 1 Jan 2000 10:00:00 +0000\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n" +
			"--b\r\nContent-Type: text/plain\r\n\r\nhere they are\r\n--b\r\nContent-Type: image/jpeg\r\nContent-Transfer-Encoding: base64\r\n\r\n"
		piece := strings.Repeat(line, 1000)
		pieces := size / len(piece)
		if _, err := fmt.Fprintf(c, "BDAT %d LAST\r\n%s", len(head)+pieces*len(piece)+len("--b--\r\n"), head); err != nil {
			t.Fatal(err)
		}
		for range pieces {
			if _, err := io.WriteString(c, piece); err != nil {
				t.Fatal(err)
			}
		}
		io.WriteString(c, "--b--\r\n")
		if r := c.reply(); !strings.HasPrefix(r, "250") {
			t.Fatal(r)
		}
		if c := w.one(); c.part.Verdict != history.Accept || read < pieces*len(piece) {
			t.Errorf("%+v, and the scanner has read %d bytes", c.part, read)
		}
	})
	close(stop)
	<-stopped
	t.Logf("%d bytes took %d of memory at most", size, most-least)
	if most-least > 32<<20 {
		t.Errorf("a message of %d bytes took %d of memory", size, most-least)
	}
}

// Else its customers' mail would wait until its senders return it, for an engine that works.
func TestAnEngineThatFailsAtOurTrialsAloneKeepsNobodysMailOut(t *testing.T) {
	for what, trial := range map[string]func(net.Conn) string{
		"it hangs up at them": func(net.Conn) string { return "" },
		"it is slow":          func(net.Conn) string { time.Sleep(12 * time.Second); return "stream: OK" },
		"it never answers":    func(net.Conn) string { time.Sleep(2 * time.Minute); return "" },
	} {
		tell(t, func(c *config.Config) { c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
			w.customer("jansen", true)
			w.sends(stranger, anna, letter, jansen, "451 4.7.1")
			time.Sleep(15 * time.Minute)
			w.sends(stranger, anna, letter, jansen, "451 4.7.1 the message") // one that is let through, too early
			w.net.plays("clamd:3310", func(c net.Conn) {
				clamd(func(text string) string {
					if strings.Contains(text, "does the filter work?") {
						return trial(c)
					}
					return "stream: OK"
				})(c)
			})
			time.Sleep(15 * time.Minute)
			w.sends(stranger, anna, letter, jansen, "250")
			for range 10 {
				time.Sleep(time.Minute)
				if r := w.send(stranger, anna, letter, jansen...); !strings.HasPrefix(r, "250") {
					t.Errorf("%s: %s", what, r)
				}
			}
			time.Sleep(time.Hour)
		})
	}
}

// The owner of a DNS record that a library cannot bear would never get rid of his mail.
func TestABugBeforeTheMessageKeepsNobodysMailOut(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "greylist=on")
		w.sends(stranger, "x@panic.example", letter, jansen, "250")
		if c := w.one(); c.part.Verdict != history.Quarantine || w.counted("filter_panics_total", "") < 2 {
			t.Errorf("%+v", c.part)
		}
	})
}
