package monitorcmd

import (
	"context"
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
	maxTopQueues      = 20               // number of largest queues shown
	queuePollInterval = 10 * time.Second // the server does not recount queues more often
	livePollTimeout   = 10 * time.Second // per request
)

// TopCommand returns "bsmtpd top".
func TopCommand(a *cli.App) *cobra.Command {
	once, intervalFlag := false, "2s"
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
			interval, err := mail.ParseDuration(intervalFlag)
			if err != nil || interval < time.Second/2 {
				return cli.Usagef("--interval %s: use a duration of at least 500ms, such as 1s or 5s", intervalFlag)
			}
			if a.CSV() {
				return cli.Usagef("-o csv is not supported by this command; use -o json")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			t := &topPoller{cl: cl}
			if err := t.pollLive(c.Context()); err != nil {
				return err
			}
			if screen, ok := a.RawOut.(*os.File); ok && !once && !a.JSON() && output.IsTerminal(screen) && a.Getenv("TERM") != "dumb" {
				return topLive(c.Context(), a, t, screen, interval)
			}
			return topOnce(c.Context(), a, t)
		},
	}
	c.Flags().BoolVar(&once, "once", false, "print the view once and exit")
	c.Flags().StringVar(&intervalFlag, "interval", intervalFlag, "refresh interval")
	return c
}

// topView holds the data that "bsmtpd top" displays.
type topView struct {
	wire.Live
	Rates         rates            `json:"rates"`
	ByNode        map[string]rates `json:"rates_by_node"` // only nodes that responded to the last two polls
	Overview      *wire.Overview   `json:"overview"`      // nil until the first queue poll succeeds
	LargestQueues []wire.QueueAge  `json:"deepest"`

	moreQueues         int   // number of queues beyond LargestQueues
	liveErr, queuesErr error // set if the last poll failed, so that the session or queue data is stale
}

// rates holds the increase of wire.LiveCounts per second.
type rates struct {
	In       float64 `json:"in"`
	Out      float64 `json:"out"`
	Rejected float64 `json:"refused"`
	Deferred float64 `json:"deferred"`
}

// update stores a new sample and computes the rates since the previous one. A node that restarted in between has no
// rates.
func (v *topView) update(live wire.Live) {
	v.Rates, v.ByNode = rates{}, map[string]rates{}
	for _, n := range live.Nodes {
		i := slices.IndexFunc(v.Nodes, func(o wire.LiveNode) bool { return o.Node == n.Node && o.Started.Equal(n.Started) && o.At.Before(n.At) })
		if i < 0 {
			continue
		}
		prev, seconds := v.Nodes[i].Counts, n.At.Sub(v.Nodes[i].At).Seconds()
		r := rates{float64(n.Counts.In-prev.In) / seconds, float64(n.Counts.Out-prev.Out) / seconds,
			float64(n.Counts.Refused-prev.Refused) / seconds, float64(n.Counts.Deferred-prev.Deferred) / seconds}
		v.ByNode[n.Node] = r
		v.Rates = rates{v.Rates.In + r.In, v.Rates.Out + r.Out, v.Rates.Rejected + r.Rejected, v.Rates.Deferred + r.Deferred}
	}
	v.Live = live
}

// topPoller polls the server for sessions and queues, at separate intervals.
type topPoller struct {
	cl *client.Client

	mu   sync.Mutex // guards view
	view topView
}

func (t *topPoller) snapshot() topView {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.view
}

func (t *topPoller) pollLive(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, livePollTimeout)
	defer cancel()
	live, err := t.cl.Live(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.view.liveErr = err; err == nil {
		t.view.update(live)
	}
	return err
}

func (t *topPoller) pollQueues(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // the first count of a large spool is slow
	defer cancel()
	o, err := t.cl.Overview(ctx)
	var largest wire.QueuesPage
	if err == nil {
		largest, err = t.cl.Waiting(ctx, wire.QueuesView{Limit: maxTopQueues})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.view.queuesErr = err; err == nil {
		t.view.Overview, t.view.LargestQueues, t.view.moreQueues = &o, largest.Rows, int(largest.Left)
	}
	return err
}

func topOnce(ctx context.Context, a *cli.App, t *topPoller) error {
	err := t.pollQueues(ctx)
	if err == nil {
		err = host.Sleep(ctx, time.Second)
	}
	if err == nil {
		err = t.pollLive(ctx)
	}
	if err != nil {
		return err
	}
	v := t.snapshot()
	if a.JSON() {
		return a.PrintJSON(v)
	}
	for _, line := range v.render(a.TerminalWidth(), 0) {
		a.Println(line.Text)
	}
	return nil
}

func topLive(ctx context.Context, a *cli.App, t *topPoller, out *os.File, interval time.Duration) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	updated := make(chan struct{}, 1)
	pollLoop := func(poll func(context.Context) error, initialDelay, period time.Duration) {
		for wait := initialDelay; host.Sleep(ctx, wait) == nil; {
			if wait = period; poll(ctx) != nil {
				wait = min(period, interval)
			}
			select {
			case updated <- struct{}{}:
			default:
			}
		}
	}
	wg.Go(func() { pollLoop(t.pollLive, min(interval, time.Second), interval) })
	wg.Go(func() { pollLoop(t.pollQueues, 0, queuePollInterval) })
	return output.ShowScreen(ctx, a.In, out, updated, func(width, height int) []output.ScreenLine {
		v := t.snapshot()
		return v.render(width, height)
	})
}
