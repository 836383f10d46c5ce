package dmarcreport

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// Path and limits of the RPC between nodes. GET lists reports, and POST sends them.
const (
	// RPCPath is the path under which a node registers its Reporter for the other nodes.
	RPCPath = "/v1/dmarc-reports"

	peerTimeout    = 5 * time.Second
	maxListed      = 1000 // reports per node
	maxStatusBytes = 16 << 20
)

// Status lists this node's reports for a policy domain, or for all if domain is empty. The newest period comes first,
// and within it the report with the most messages.
func (r *Reporter) Status(domain mail.Domain) wire.DMARCNode {
	out := wire.DMARCNode{Node: r.deps.Node, Sender: *r.sender.Load(), Reports: []wire.DMARCReport{}}
	r.mu.Lock()
	out.Paused = r.paused
	for _, p := range r.periods {
		for d, rep := range p.Reports {
			if domain == "" || d == domain {
				out.Reports = append(out.Reports, reportToWire(p, rep))
			}
		}
	}
	r.mu.Unlock()
	slices.SortFunc(out.Reports, func(a, b wire.DMARCReport) int {
		return cmp.Or(b.Begin.Compare(a.Begin), cmp.Compare(b.Messages, a.Messages), cmp.Compare(a.Domain, b.Domain))
	})
	n := min(len(out.Reports), maxListed)
	out.Reports, out.More = out.Reports[:n], len(out.Reports)-n
	return out
}

func reportToWire(p *period, rep *report) wire.DMARCReport {
	out := wire.DMARCReport{ID: rep.ID, Domain: rep.Policy.Domain, Begin: p.Begin, End: p.End, Messages: rep.Messages, Omitted: rep.Omitted}
	if rep.isPending() {
		out.Due = rep.Due
	}
	for _, d := range rep.Destinations {
		w := wire.DMARCDestination{Address: d.Address, State: d.State, Reason: d.Reason}
		if d.QueueID != 0 {
			w.QueueID = d.QueueID.String()
		}
		out.Destinations = append(out.Destinations, w)
	}
	return out
}

// answer performs the RPC on this node.
func (r *Reporter) answer(method string, domain mail.Domain) wire.DMARCNode {
	if method != http.MethodPost {
		return r.Status(domain)
	}
	return wire.DMARCNode{Node: r.deps.Node, Sender: *r.sender.Load(), Scheduled: r.SendNow(), Reports: []wire.DMARCReport{}}
}

// ServeHTTP answers the RPC of another node.
func (r *Reporter) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	rpc.Respond(w, r.answer(req.Method, mail.Domain(req.URL.Query().Get("domain"))))
}

// Cluster gives one node access to the reports of all nodes.
type Cluster struct {
	Local  *Reporter
	Client *http.Client    // takes node names as URL hosts; nil if there are no other nodes
	Peers  func() []string // returns the names of the other nodes
}

// List returns the Status of every node.
func (c Cluster) List(ctx context.Context, domain mail.Domain) wire.DMARCReports {
	return c.callAll(ctx, http.MethodGet, domain)
}

// SendNow calls Reporter.SendNow on every node.
func (c Cluster) SendNow(ctx context.Context) wire.DMARCReports {
	return c.callAll(ctx, http.MethodPost, "")
}

func (c Cluster) callAll(ctx context.Context, method string, domain mail.Domain) wire.DMARCReports {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	var peers []string
	if c.Client != nil {
		peers = c.Peers()
	}
	nodes := make([]wire.DMARCNode, len(peers))
	var wg sync.WaitGroup
	for i, node := range peers {
		wg.Go(func() {
			if err := rpc.Call(ctx, c.Client, method, node, RPCPath+"?domain="+url.QueryEscape(string(domain)), nil, &nodes[i], maxStatusBytes); err != nil {
				reason := rpc.Cause(err).Error()
				if mail.KindOf(err) == mail.Unavailable {
					reason = "the node is not responding: " + reason
				}
				nodes[i] = wire.DMARCNode{Node: node, Error: reason, Reports: []wire.DMARCReport{}}
			}
		})
	}
	wg.Wait()
	nodes = append(nodes, c.Local.answer(method, domain))
	slices.SortFunc(nodes, func(a, b wire.DMARCNode) int { return cmp.Compare(a.Node, b.Node) })
	return wire.DMARCReports{Nodes: nodes}
}
