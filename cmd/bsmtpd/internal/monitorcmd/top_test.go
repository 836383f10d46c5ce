package monitorcmd

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

func TestTopFitsEveryScreenAndHasNoRatesOfANodeThatStartedAnew(t *testing.T) {
	start := time.Now()
	live := func(after time.Duration, started time.Time, in int64) wire.Live {
		n := wire.LiveNode{Node: "n1", At: start.Add(after), Started: started, Counts: wire.LiveCounts{In: in}, In: 500}
		for range 200 {
			n.Sessions = append(n.Sessions, wire.LiveSession{Node: "n1", Out: true, Via: "out/\x1b[2J" + strings.Repeat("x", 200), Since: start})
		}
		return wire.Live{Node: "n1", Nodes: []wire.LiveNode{n, {Node: "n2", Unseen: "it does not answer"}}}
	}
	p := topView{Overview: &wire.Overview{}, LargestQueues: make([]wire.QueueAge, maxTopQueues)}
	p.update(live(0, start, 100))
	if p.update(live(2*time.Second, start, 110)); p.Rates.In != 5 {
		t.Errorf("%+v of 10 messages in 2 s", p.Rates)
	}
	if p.update(live(4*time.Second, start.Add(time.Second), 1)); p.Rates.In != 0 {
		t.Errorf("%+v over a restart", p.Rates)
	}
	for height := 1; height < 30; height++ {
		lines := p.render(80, height)
		for _, l := range lines {
			if len(lines) > height || len([]rune(l.Text)) > 80 || strings.Contains(l.Text, "\x1b") {
				t.Fatalf("%d lines for %d, with %q", len(lines), height, l.Text)
			}
		}
		if last := lines[len(lines)-1].Text; height == 24 && last != "… and 492 more" {
			t.Errorf("the last line is %q", last)
		}
	}
}
