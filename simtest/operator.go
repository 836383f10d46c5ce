package simtest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file simulates the operator, who uses the API on the admin socket as the bsmtpd commands do.

// apiCall is a function that makes an API request.
type apiCall func(ctx context.Context, c *client.Client) error

// callAPI runs call against the nodes in random order, until one is available.
func (ns *nodeSet) callAPI(call apiCall) error {
	err := errors.New("no node runs")
	for _, n := range ns.shuffled() {
		if n.proc == nil {
			continue
		}
		if err = n.callAPI(call); mail.KindOf(err) != mail.Unavailable {
			return err
		}
	}
	return err
}

// callAPI runs call against the node's admin socket.
func (n *Node) callAPI(call apiCall) error {
	c := client.Socket(n.proc.machine, dataDir+"/admin.sock")
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return call(ctx, c)
}

// mustCallAPI logs the description and runs call against any available node. An error fails the test.
func (w *World) mustCallAPI(description string, call apiCall) {
	w.t.Helper()
	w.Logf("operator: %s", description)
	if err := w.cluster.callAPI(call); err != nil {
		w.Fatalf("%s: %v", description, err)
	}
}

// AddAccount creates an account with the login NAME and the domain NAME.example. It starts and returns the
// customer's mail server, which is online.
func (w *World) AddAccount(name string) *Server {
	w.t.Helper()
	return w.AddAccountWith(name, func(*wire.Account) {})
}

// AddAccountWith is like AddAccount, but applies modify to the account before creating it.
func (w *World) AddAccountWith(name string, modify func(*wire.Account)) *Server {
	w.t.Helper()
	n := 113<<8 + 10 + len(w.peers.customers)
	addr := netip.AddrFrom4([4]byte{203, 0, byte(n >> 8), byte(n)})
	domain := name + ".example"
	s := w.newServer(name, domain, addr)
	a := wire.Account{Login: mail.Login(name), Addresses: []string{addr.String()}}
	modify(&a)
	w.mustCallAPI("account add "+name, func(ctx context.Context, c *client.Client) error {
		if _, err := c.AddAccount(ctx, a); err != nil {
			return err
		}
		_, err := c.AddDomain(ctx, wire.Domain{Name: mail.Domain(domain), Login: a.Login})
		return err
	})
	w.peers.customers[a.Login] = &customer{server: s, domain: mail.Domain(domain)}
	if w.peers.defaultAccount == "" {
		w.peers.defaultAccount = a.Login
	}
	return s
}

// AddRemoteMX starts a mail server for a remote domain and publishes it as the domain's MX host.
func (w *World) AddRemoteMX(domain string) *Server {
	addr := netip.AddrFrom4([4]byte{198, 51, 100, byte(100 + len(w.peers.servers))})
	s := w.newServer("mx-"+domain, domain, addr)
	w.DNS.SetMX(domain, "mx."+domain+".")
	w.DNS.SetAddrs("mx."+domain, addr)
	return s
}

// Remove removes messages from their queues and mailboxes. An error fails the test.
func (w *World) Remove(ids ...mail.ID) {
	w.t.Helper()
	if err := w.TryRemove(ids...); err != nil {
		w.Fatalf("queue remove: %v", err)
	}
}

// TryRemove is like Remove, but returns the error. After a successful removal, the checker verifies that the
// messages are not delivered.
func (w *World) TryRemove(ids ...mail.ID) error {
	a := wire.Action{Action: "remove", Reason: "a story wants it"}
	for _, id := range ids {
		a.IDs = append(a.IDs, id.String())
	}
	w.Logf("operator: queue remove %v", a.IDs)
	var result wire.Progress
	err := w.cluster.callAPI(func(ctx context.Context, c *client.Client) (err error) {
		result, err = c.Act(ctx, a, nil)
		if err == nil && result.Failed == 0 && result.SkippedMailboxes > 0 {
			result, err = c.Act(ctx, wire.Action{Action: a.Action, IDs: a.IDs, Filter: &wire.Filter{State: wire.StateMailbox}}, nil)
		}
		return err
	})
	if err != nil {
		return err
	}
	if result.Failed > 0 {
		return fmt.Errorf("%d of them failed", result.Failed)
	}
	w.checker.mu.Lock()
	defer w.checker.mu.Unlock()
	for _, id := range ids {
		w.checker.removed[id] = time.Now()
	}
	return nil
}

// Requeue restores removed messages to their queues.
func (w *World) Requeue(ids ...mail.ID) {
	w.t.Helper()
	a := wire.Action{Action: "requeue"}
	for _, id := range ids {
		a.IDs = append(a.IDs, id.String())
	}
	w.mustCallAPI(fmt.Sprintf("queue requeue %v", a.IDs), func(ctx context.Context, c *client.Client) error {
		_, err := c.Act(ctx, a, nil)
		return err
	})
	w.checker.mu.Lock()
	defer w.checker.mu.Unlock()
	for _, id := range ids {
		w.checker.removed[id] = time.Time{}
		w.checker.forgetTrashed(id)
	}
}

// Retry triggers delivery of a queue, if it exists. It repeats the request while the cluster is unavailable,
// because a leader that was unreachable until now may have to be replaced first.
func (w *World) Retry(queue string) {
	w.t.Helper()
	w.Logf("operator: queue retry %s", queue)
	var err error
	w.SleepUntil(10*time.Minute, "a node can change something", func() bool {
		err = w.cluster.callAPI(func(ctx context.Context, c *client.Client) error {
			_, err := c.RetryQueue(ctx, queue)
			return err
		})
		return mail.KindOf(err) != mail.Unavailable
	})
	if err != nil && mail.KindOf(err) != mail.NotFound {
		w.Fatalf("queue retry %s: %v", queue, err)
	}
}

// SetOffline takes a customer's link down, so that their address does not respond.
func (w *World) SetOffline(name string) {
	w.Logf("%s is offline", name)
	w.Net.SetBlackhole(w.peers.account(name).server.addr, true)
}

// SetOnline brings a customer's link back up, without reporting a login to the nodes.
func (w *World) SetOnline(name string) {
	w.Logf("%s is online", name)
	w.Net.SetBlackhole(w.peers.account(name).server.addr, false)
}

func (w *World) isOffline(name string) bool {
	return w.Net.IsBlackholed(w.peers.account(name).server.addr)
}

// SetRefusing sets whether a customer's server refuses connections.
func (w *World) SetRefusing(name string, on bool) {
	w.Logf("%s refuses connections: %v", name, on)
	w.Net.SetRefusing(w.peers.account(name).server.addr, on)
}

// Server returns a customer's mail server.
func (w *World) Server(name string) *Server { return w.peers.account(name).server }

// Metric returns the sum of a metric over all running nodes and all series that have the given label values.
func (ns *nodeSet) Metric(name string, labelValues ...string) float64 {
	ns.t.Helper()
	sum := 0.0
	for _, n := range ns.nodes {
		if n.proc != nil {
			sum += n.metric(name, labelValues)
		}
	}
	return sum
}

func (n *Node) metric(name string, labelValues []string) float64 {
	w := n.w
	w.t.Helper()
	tr := &http.Transport{DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		return w.senders.Dial(ctx, network, netip.Addr{}, addr)
	}}
	defer tr.CloseIdleConnections()
	resp, err := (&http.Client{Transport: tr, Timeout: 5 * time.Minute}).Get("http://" + n.addr.String() + ":8025/metrics")
	if err != nil {
		w.Fatalf("metrics: %v", err)
	}
	defer resp.Body.Close()
	sum := 0.0
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		key, value, ok := strings.Cut(lines.Text(), " ")
		metricName, labels, _ := strings.Cut(key, "{")
		if !ok || metricName != "bsmtpd_"+name || !containsAll(labels, labelValues) {
			continue
		}
		v, err := strconv.ParseFloat(value, 64)
		if err != nil {
			w.Fatalf("metric %s is %q", name, value)
		}
		sum += v
	}
	return sum
}

func containsAll(text string, labelValues []string) bool {
	for _, value := range labelValues {
		if !strings.Contains(text, `"`+value+`"`) {
			return false
		}
	}
	return true
}

// peerSet is the customers and all mail servers other than the provider's.
type peerSet struct {
	*testRun

	servers        []*Server
	customers      map[mail.Login]*customer
	users          []mail.Login // the user mailboxes
	defaultAccount mail.Login   // the first account, used when a test names none
}

// account returns the named customer, or fails the test.
func (p *peerSet) account(name string) *customer {
	p.t.Helper()
	c := p.customers[mail.Login(name)]
	if c == nil {
		p.Fatalf("there is no account %s in this world", name)
	}
	return c
}
