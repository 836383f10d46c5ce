package monitorcmd

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	topQueues  = 20               // the deepest
	topCounted = 10 * time.Second // between two questions about queues: the server counts no more often
	topTimeout = 10 * time.Second // of one question
)

// TopCommand returns "bsmtpd top".
func TopCommand(a *cli.App) *cobra.Command {
	once, every := false, "2s"
	c := &cobra.Command{
		Use:   "top",
		Short: "Show live cluster activity",
		Long: `Show a live view of problems, the cluster leader, mail traffic, queued mail, the largest
queues, and open SMTP sessions (oldest first). Press q to quit.

Traffic is shown as four rates per second:

  in        messages accepted
  out       recipients delivered
  rejected  rejections of a sender, recipient or message
  deferred  recipients deferred by remote servers

Queue counts and problems are updated every ten seconds.

With --once or -o json, or without a terminal, the view is printed once, with rates
measured over one second.`,
		Example: `  bsmtpd top
  bsmtpd top --once
  bsmtpd top -o json | jq .rates`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			pause, err := mail.ParseDuration(every)
			if err != nil || pause < time.Second/2 {
				return cli.Usagef("--interval %s: use a duration of at least 500ms, such as 1s or 5s", every)
			}
			if a.CSV() {
				return cli.Usagef("-o csv is not supported by this command; use -o json")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			t := &top{cl: cl}
			if err := t.askLive(c.Context()); err != nil {
				return err
			}
			if screen, ok := a.RawOut.(*os.File); ok && !once && !a.JSON() && output.IsTerminal(screen) && a.Getenv("TERM") != "dumb" {
				return topLive(c.Context(), a, t, screen, pause)
			}
			return topOnce(c.Context(), a, t)
		},
	}
	c.Flags().BoolVar(&once, "once", false, "print the view once and exit")
	c.Flags().StringVar(&every, "interval", every, "refresh interval")
	return c
}

// picture is all that top shows.
type picture struct {
	wire.Live
	Rates    rates            `json:"rates"`
	ByNode   map[string]rates `json:"rates_by_node"` // of those that have answered twice
	Overview *wire.Overview   `json:"overview"`      // nil: not counted yet
	Deepest  []wire.QueueAge  `json:"deepest"`

	lost, uncounted error // why the sessions, and the queues, are of an earlier time
}

// rates are wire.LiveCounts in a second.
type rates struct {
	In       float64 `json:"in"`
	Out      float64 `json:"out"`
	Refused  float64 `json:"refused"`
	Deferred float64 `json:"deferred"`
}

// follow takes what the nodes do now. One that has started anew has no rates.
func (p *picture) follow(now wire.Live) {
	p.Rates, p.ByNode = rates{}, map[string]rates{}
	for _, n := range now.Nodes {
		i := slices.IndexFunc(p.Nodes, func(o wire.LiveNode) bool { return o.Node == n.Node && o.Started.Equal(n.Started) && o.At.Before(n.At) })
		if i < 0 {
			continue
		}
		was, seconds := p.Nodes[i].Counts, n.At.Sub(p.Nodes[i].At).Seconds()
		r := rates{float64(n.Counts.In-was.In) / seconds, float64(n.Counts.Out-was.Out) / seconds,
			float64(n.Counts.Refused-was.Refused) / seconds, float64(n.Counts.Deferred-was.Deferred) / seconds}
		p.ByNode[n.Node] = r
		p.Rates = rates{p.Rates.In + r.In, p.Rates.Out + r.Out, p.Rates.Refused + r.Refused, p.Rates.Deferred + r.Deferred}
	}
	p.Live = now
}

// top asks the server, for sessions and queues each at their own pace.
type top struct {
	cl *client.Client

	mu sync.Mutex // guards p
	p  picture
}

func (t *top) picture() picture {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.p
}

func (t *top) askLive(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, topTimeout)
	defer cancel()
	live, err := t.cl.Live(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.p.lost = err; err == nil {
		t.p.follow(live)
	}
	return err
}

func (t *top) askQueues(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // the first count of a large spool
	defer cancel()
	o, err := t.cl.Overview(ctx)
	var deepest wire.QueuesPage
	if err == nil {
		deepest, err = t.cl.Waiting(ctx, wire.QueuesView{Limit: topQueues})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.p.uncounted = err; err == nil {
		t.p.Overview, t.p.Deepest = &o, deepest.Rows
	}
	return err
}

func topOnce(ctx context.Context, a *cli.App, t *top) error {
	err := t.askQueues(ctx)
	if err == nil {
		err = host.Sleep(ctx, time.Second)
	}
	if err == nil {
		err = t.askLive(ctx)
	}
	if err != nil {
		return err
	}
	p := t.picture()
	if a.JSON() {
		return a.PrintJSON(p)
	}
	for _, line := range p.lines(a.TerminalWidth(), 0) {
		fmt.Fprintln(a.Out, line.Text)
	}
	return nil
}

func topLive(ctx context.Context, a *cli.App, t *top, out *os.File, pause time.Duration) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	news := make(chan struct{}, 1)
	again := func(ask func(context.Context) error, first, then time.Duration) {
		for wait := first; host.Sleep(ctx, wait) == nil; {
			if wait = then; ask(ctx) != nil {
				wait = min(then, pause)
			}
			select {
			case news <- struct{}{}:
			default:
			}
		}
	}
	asking.Go(func() { again(t.askLive, min(pause, time.Second), pause) })
	asking.Go(func() { again(t.askQueues, 0, topCounted) })
	return output.ShowScreen(ctx, a.In, out, news, func(width, height int) []output.ScreenLine {
		p := t.picture()
		return p.lines(width, height)
	})
}
