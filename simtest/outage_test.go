package simtest

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// The subjects of the notices, in short.
const (
	noticeDown      = "is not receiving mail"
	noticeResumed   = "is receiving mail again"
	noticeRejecting = "is rejecting all mail"
)

// addWatchedAccount adds an account with an outage notice and an event feed. Its contact is its own mailbox.
func (w *World) addWatchedAccount(name, after string) *Server {
	w.t.Helper()
	s := w.AddAccountWith(name, func(a *wire.Account) {
		a.OutageNotice = &after
		a.Contact = mail.Address(name + "@" + providerDomain)
	})
	w.mustCallAPI("events on", func(ctx context.Context, c *client.Client) error {
		_, err := c.SetFeed(ctx, mail.Login(name), true)
		return err
	})
	return s
}

// outageNotices returns the short subjects and the texts of the notices about servers in a queue.
func (w *World) outageNotices(q spool.QueueName) (subjects, texts []string) {
	w.t.Helper()
	var err error
	state := w.cluster.spoolState()
	for m := range state.Messages(q, 0, &err) {
		r, err := state.Open(&m)
		w.must("open a notice", err)
		data, err := io.ReadAll(r)
		w.must("read a notice", err)
		r.Close()
		for _, subject := range []string{noticeDown, noticeResumed, noticeRejecting} {
			if strings.Contains(string(data), subject+"\r\n") {
				subjects = append(subjects, subject)
				texts = append(texts, strings.Join(strings.Fields(string(data)), " "))
			}
		}
	}
	w.must("list the notices", err)
	return subjects, texts
}

// wantNotices checks the notices in an account's mailbox, and returns their texts.
func (w *World) wantNotices(login mail.Login, want ...string) []string {
	w.t.Helper()
	got, texts := w.outageNotices(spool.MailboxQueue(login))
	if !slices.Equal(got, want) {
		w.Fatalf("%s has the notices %q, want %q", login, got, want)
	}
	return texts
}

func (w *World) outageEvents(login mail.Login) (events []wire.Event) {
	w.t.Helper()
	w.mustCallAPI("events", func(ctx context.Context, c *client.Client) error {
		page, err := c.Events(ctx, login, client.EventQuery{Types: []string{"outage", "resumed"}})
		events = page.Events
		return err
	})
	return events
}

func (w *World) customerRow(login string) (row wire.Customer) {
	w.t.Helper()
	w.mustCallAPI("account find", func(ctx context.Context, c *client.Client) error {
		found, err := c.FindCustomers(ctx, login, client.Page{})
		if err == nil {
			row = found.Rows[0]
		}
		return err
	})
	return row
}

// serverVerdict returns the result of the check "server" in an account's explanation.
func (w *World) serverVerdict(login mail.Login) (verdict wire.Verdict) {
	w.t.Helper()
	w.mustCallAPI("account explain", func(ctx context.Context, c *client.Client) error {
		explanation, err := c.Explain(ctx, login, false, false)
		for _, check := range explanation.Checks {
			if check.Name == "server" {
				verdict = check.Verdict
			}
		}
		return err
	})
	return verdict
}

// retryEachMinute lets the scenarios use short times.
func retryEachMinute(c *config.Config) { c.Spool.Retry = time.Minute }

func runOutage(t *testing.T, scenario func(w *World)) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, retryEachMinute, scenario)
}

func TestAnOutageIsReportedOnceDespiteFailovers(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, retryEachMinute, func(w *World) {
		failOver := func() {
			leader := w.cluster.leader()
			leader.Crash()
			w.Sleep(time.Minute)
			leader.Start()
		}
		w.addWatchedAccount("jansen", "5m")
		w.AddAccount("devries")
		w.SetRefusing("jansen", true)
		w.SetRefusing("devries", true)
		w.SendMail(2, "jansen", "devries")
		w.Sleep(3 * time.Minute)
		failOver()
		w.wantNotices("jansen")
		w.Sleep(4 * time.Minute)
		text := w.wantNotices("jansen", noticeDown)[0]
		for _, want := range []string{"queued for your mail server: 2 (", "refuses connections", "Emergency inbox"} {
			if !strings.Contains(text, want) {
				t.Errorf("the notice lacks %q: %s", want, text)
			}
		}
		failOver()
		w.SetRefusing("jansen", false)
		w.Sleep(3 * time.Minute)
		w.wantNotices("jansen", noticeDown, noticeResumed)
		w.wantNotices("devries")
		e := w.outageEvents("jansen")
		if len(e) != 2 || e[0].Data.Waiting != 2 || e[0].Data.Since.IsZero() || e[1].Type != "resumed" {
			t.Errorf("events: %+v", e)
		}
	})
}

func TestTimeWithoutAttemptsIsNoOutage(t *testing.T) {
	const queue = "account/jansen"
	for name, pause := range map[string]func(w *World){
		"hold": func(w *World) {
			w.mustCallAPI("hold", func(ctx context.Context, c *client.Client) error { return c.HoldQueue(ctx, queue, wire.QueueHold{}) })
			w.Sleep(15 * time.Minute)
			w.mustCallAPI("release", func(ctx context.Context, c *client.Client) error { return c.ReleaseQueue(ctx, queue) })
		},
		"all nodes down": func(w *World) {
			w.Stop()
			w.Sleep(time.Hour)
			w.Start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runOutage(t, func(w *World) {
				w.addWatchedAccount("jansen", "10m")
				w.SetRefusing("jansen", true)
				w.SendMail(1)
				w.Sleep(4 * time.Minute)
				pause(w)
				w.Sleep(4 * time.Minute)
				w.wantNotices("jansen")
				w.Sleep(5 * time.Minute)
				w.wantNotices("jansen", noticeDown)
			})
		})
	}
}

func TestAFlappingLineGetsFewOutageNotices(t *testing.T) {
	runOutage(t, func(w *World) {
		w.addWatchedAccount("jansen", "1m")
		for range 4 {
			w.SetRefusing("jansen", true)
			w.SendMail(1)
			w.Sleep(4 * time.Minute)
			w.SetRefusing("jansen", false)
			w.Sleep(3 * time.Minute)
		}
		w.wantNotices("jansen", noticeDown, noticeResumed, noticeDown, noticeResumed)
		w.SetRefusing("jansen", true)
		w.SendMail(1)
		w.Stop()
		w.Sleep(6 * time.Hour)
		w.Start()
		w.Sleep(4 * time.Minute)
		w.wantNotices("jansen", noticeDown, noticeResumed, noticeDown, noticeResumed, noticeDown)
	})
}

// Deliveries on a working route, and the removal of the waiting mail, do not end an outage. A new route does.
func TestOnlyDeliveryEndsAnOutage(t *testing.T) {
	runOutage(t, func(w *World) {
		w.addWatchedAccount("jansen", "2m")
		dead := w.AddRemoteMX("dead.example")
		w.Net.SetRefusing(dead.addr, true)
		setRoute := func(route string) {
			w.mustCallAPI("domain set", func(ctx context.Context, c *client.Client) error {
				_, err := c.SetDomain(ctx, "jansen.example", wire.DomainPatch{Route: &route})
				return err
			})
		}
		w.mustCallAPI("domain add", func(ctx context.Context, c *client.Client) error {
			_, err := c.AddDomain(ctx, wire.Domain{Name: "works.example", Login: "jansen"})
			return err
		})
		setRoute(dead.addr.String())
		first := w.SendMail(1)
		w.Sleep(5 * time.Minute)
		w.wantNotices("jansen", noticeDown)
		w.Remove(first[0].Acceptances()[0].ID)
		w.Send(w.NewMessage(500, "info@works.example"))
		w.Sleep(3 * time.Minute)
		w.SendMail(1)
		w.Sleep(5 * time.Minute)
		w.wantNotices("jansen", noticeDown)
		setRoute("")
		w.Sleep(2 * time.Minute)
		w.wantNotices("jansen", noticeDown, noticeResumed)
	})
}

func TestWhichRefusalsAreAnOutage(t *testing.T) {
	for name, tc := range map[string]struct {
		stage, reply string
		messages     int
		want         []string
	}{
		"one deferred message": {stageRcpt, "451 4.3.0 try later", 1, nil},
		"a full mailbox":       {stageRcpt, "452 4.2.2 mailbox full", 2, nil},
		"all are deferred":     {stageRcpt, "451 4.3.0 try later", 2, []string{noticeDown, noticeResumed}},
		"a full disk":          {stageMail, "452 4.3.1 insufficient system storage", 1, []string{noticeDown, noticeResumed}},
		"a delivery problem":   {stageMail, "530 5.7.0 authentication required", 1, []string{noticeRejecting, noticeResumed}},
	} {
		t.Run(name, func(t *testing.T) {
			runOutage(t, func(w *World) {
				s := w.addWatchedAccount("jansen", "2m")
				w.SendMail(1)
				w.Sleep(time.Minute)
				s.SetBehavior(Behavior{Replies: map[string]string{tc.stage: tc.reply}})
				w.SendMail(tc.messages)
				w.Sleep(4 * time.Minute)
				if slices.Contains(tc.want, noticeRejecting) {
					w.Sleep(30 * time.Minute)
				}
				row := w.customerRow("jansen")
				lacksOutage := tc.want != nil && row.DownSince.IsZero()
				if lacksOutage || row.Words == "" {
					t.Errorf("the customer list shows %+v", row)
				}
				if verdict := w.serverVerdict("jansen"); (verdict == wire.OK) != (tc.want == nil) {
					t.Errorf("the explanation calls the server %s", verdict)
				}
				s.SetBehavior(Behavior{})
				w.Retry("account/jansen")
				w.Sleep(2 * time.Minute)
				w.wantNotices("jansen", tc.want...)
				if e := w.outageEvents("jansen"); len(e) != len(tc.want) {
					t.Errorf("events: %+v", e)
				}
				if row := w.customerRow("jansen"); !row.DownSince.IsZero() {
					t.Errorf("the customer list still shows %+v", row)
				}
			})
		})
	}
}

func TestAWorkingFallbackIsNoOutage(t *testing.T) {
	runOutage(t, func(w *World) {
		s := w.AddAccountWith("jansen", func(a *wire.Account) {
			a.OutageNotice = new("1m")
			a.FallbackRoute = new(a.Addresses[0])
			a.Route = a.Addresses[0] + ":26"
		})
		for range 4 {
			w.SendMail(1)
			w.Sleep(time.Minute)
		}
		if n := len(s.Deliveries()); n != 4 {
			t.Errorf("the fallback has %d messages", n)
		}
		w.wantNotices("jansen")
	})
}

// While nobody is reachable, the fault may be the provider's. A delivery to another customer shows that it is not.
func TestOutageNoticesWaitWhileNobodyIsReachable(t *testing.T) {
	runOutage(t, func(w *World) {
		var names []string
		for i := range 12 {
			names = append(names, fmt.Sprint("customer", i))
			w.addWatchedAccount(names[i], "2m")
			w.SetOffline(names[i])
		}
		w.SendMail(1, names...)
		w.Sleep(10 * time.Minute)
		w.wantNotices("customer1")
		w.SetOnline("customer0")
		w.Sleep(6 * time.Minute)
		w.wantNotices("customer0")
		w.wantNotices("customer1", noticeDown)
	})
}

func TestAnOutageNoticeAvoidsTheServerThatIsDown(t *testing.T) {
	runOutage(t, func(w *World) {
		s := w.addWatchedAccount("jansen", "1m")
		w.AddAccountWith("sister", func(a *wire.Account) { a.Route = s.addr.String() })
		w.AddAccount("other")
		w.mustCallAPI("forward add", func(ctx context.Context, c *client.Client) error {
			return c.PutForward(ctx, "alerts@other.example", wire.PutForward{To: []mail.Address{"it@jansen.example"}})
		})
		for _, contact := range []mail.Address{"", "it@jansen.example", "it@sister.example", "it@other.example", "alerts@other.example"} {
			w.mustCallAPI("account set", func(ctx context.Context, c *client.Client) error {
				put, err := c.SetAccount(ctx, "jansen", wire.AccountPatch{Contact: &contact})
				if arrives := contact == "it@other.example"; strings.Contains(put.Warning, "only its mailbox") == arrives {
					t.Errorf("contact %q: warning %q", contact, put.Warning)
				}
				return err
			})
		}
		w.SetRefusing("jansen", true)
		w.SendMail(1)
		w.Sleep(4 * time.Minute)
		w.wantNotices("jansen", noticeDown)
		if n := w.QueueLen("account/jansen"); n != 1 {
			t.Errorf("%d messages are queued", n)
		}
	})
}

// addDeadRoute gives an account a second domain, whose server refuses connections, and queues a message for it.
func (w *World) addDeadRoute(login mail.Login) *Server {
	dead := w.AddRemoteMX("dead.example")
	w.Net.SetRefusing(dead.addr, true)
	w.mustCallAPI("domain add", func(ctx context.Context, c *client.Client) error {
		_, err := c.AddDomain(ctx, wire.Domain{Name: "old.example", Login: login, Route: dead.addr.String()})
		return err
	})
	w.Send(w.NewMessage(500, "info@old.example"))
	return dead
}

func TestAnEmptiedQueueForgetsItsDowntime(t *testing.T) {
	runOutage(t, func(w *World) {
		w.addWatchedAccount("jansen", "off")
		w.SetRefusing("jansen", true)
		first := w.SendMail(1)
		w.Sleep(4 * time.Minute)
		w.Remove(first[0].Acceptances()[0].ID)
		w.Sleep(time.Minute)
		sent := time.Now()
		w.SendMail(1)
		w.Sleep(3 * time.Minute)
		if since := w.customerRow("jansen").DownSince; since.Before(sent) {
			t.Errorf("the route is down since %s, but mail has waited only since %s", since, sent)
		}
	})
}

// A customer with a forgotten route still learns about the outages of their main server.
func TestADeadRouteHidesNoOtherOutage(t *testing.T) {
	runOutage(t, func(w *World) {
		w.addWatchedAccount("jansen", "2m")
		dead := w.addDeadRoute("jansen")
		w.Sleep(5 * time.Minute)
		w.SendMail(1)
		w.Sleep(time.Minute)
		w.wantNotices("jansen", noticeDown)
		w.SetRefusing("jansen", true)
		w.SendMail(1)
		w.Sleep(6 * time.Minute)
		if text := w.wantNotices("jansen", noticeDown, noticeDown)[1]; strings.Contains(text, dead.addr.String()) {
			t.Errorf("the second notice repeats the first: %s", text)
		}
		w.SetRefusing("jansen", false)
		w.Sleep(6 * time.Minute)
		w.wantNotices("jansen", noticeDown, noticeDown, noticeResumed)
		w.Net.SetRefusing(dead.addr, false)
		w.Sleep(3 * time.Minute)
		w.wantNotices("jansen", noticeDown, noticeDown, noticeResumed, noticeResumed)
	})
}

// The notice about a server that rejected mail says nothing about an outage that begins after that mail is gone.
func TestAnOldProblemNoticeCoversNoLaterOutage(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		s := w.addWatchedAccount("jansen", "1h")
		s.SetBehavior(Behavior{Replies: map[string]string{stageMail: "530 5.7.0 authentication required"}})
		first := w.SendMail(1)
		w.Sleep(33 * time.Minute)
		w.Remove(first[0].Acceptances()[0].ID)
		w.SetRefusing("jansen", true)
		w.SendMail(1)
		w.Sleep(90 * time.Minute)
		w.wantNotices("jansen", noticeRejecting, noticeDown)
	})
}

// Customers who are offline on purpose do not keep a notice from a customer whose host name has lapsed, even if the only
// other customer has an IP address as route and receives mail all the time.
func TestOfflineCustomersWithholdNoOutageNotice(t *testing.T) {
	runOutage(t, func(w *World) {
		var names []string
		for i := range 10 {
			names = append(names, fmt.Sprint("customer", i))
			w.AddAccount(names[i])
			w.SetOffline(names[i])
		}
		w.AddAccount("busy")
		w.AddAccountWith("jansen", func(a *wire.Account) { a.OutageNotice, a.Route = new("2m"), "lapsed.example" })
		w.Sleep(20 * time.Second)
		w.SendMail(1, append(names, "jansen")...)
		for range 40 {
			w.SendMail(1, "busy")
			w.Sleep(10 * time.Second)
		}
		w.wantNotices("jansen", noticeDown)
	})
}

func TestByDefaultAnOutageIsReportedAfterThreeDays(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	RunWith(t, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccountWith("quiet", func(a *wire.Account) { a.OutageNotice = new("off") })
		for _, name := range []string{"jansen", "quiet"} {
			w.SetOffline(name)
			w.SendMail(1, "info@"+name+".example")
		}
		w.Sleep(71 * time.Hour)
		w.wantNotices("jansen")
		w.Sleep(6 * time.Hour)
		w.wantNotices("jansen", noticeDown)
		w.wantNotices("quiet")
	})
}

// A customer without a route may collect their mail, and cannot run the operator's commands.
func TestTheOutageNoticeOfAnAccountWithoutARoute(t *testing.T) {
	runOutage(t, func(w *World) {
		w.AddAccountWith("jansen", func(a *wire.Account) { a.OutageNotice, a.Route, a.Addresses = new("1m"), "", nil })
		w.SendMail(1)
		w.Sleep(4 * time.Minute)
		if text := w.wantNotices("jansen", noticeDown)[0]; !strings.Contains(text, "ATRN") || strings.Contains(text, "--route") {
			t.Errorf("the notice is: %s", text)
		}
	})
}
