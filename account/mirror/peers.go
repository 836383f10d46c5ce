package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/mail"
)

// Parts go from node to node by a call, for what goes by the log is in every backup.

// Call is that call, as a pattern of http.ServeMux.
const Call = http.MethodPost + " " + callPath

const (
	callPath  = "/v1/mirror/keys"
	callTime  = 3 * time.Second
	callParts = 10_000  // in one
	callBytes = 4 << 20 // of it, and of its answer
)

// trade is a call, and its answer.
type trade struct {
	Give []byte          `json:"give,omitempty"` // parts
	Want []catalog.KeyID `json:"want,omitempty"`
	Look bool            `json:"look,omitempty"` // answer when the rows are up to date
}

// ServeHTTP answers Call. Only members reach it.
func (d *Desk) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in, out trade
	if err := json.NewDecoder(io.LimitReader(r.Body, callBytes)).Decode(&in); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	given, damaged := readParts(in.Give)
	if damaged > 0 || len(in.Want) > callParts {
		http.Error(w, "malformed keys or too many keys requested", http.StatusBadRequest)
		return
	}
	if err := d.take(given); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if in.Look {
		if err := d.Cluster.Barrier(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	for _, id := range in.Want {
		if p, ok := d.parts.get(id); ok {
			out.Give = appendPart(out.Give, &p)
		}
	}
	json.NewEncoder(w).Encode(out)
}

// take keeps parts that are new here, or have hours that a clock which was ahead has destroyed here.
func (d *Desk) take(given []part) error {
	if len(given) == 0 {
		return nil
	}
	first := catalog.FirstHour(d.Cluster.Now())
	return d.parts.change(func(all map[catalog.KeyID]part) {
		for _, p := range given {
			if have, ok := all[p.ID]; !ok {
				all[p.ID] = p
			} else if have.Hour > max(first, p.Hour) {
				all[p.ID] = p.from(first)
			}
		}
	})
}

func (d *Desk) call(ctx context.Context, node string, in trade) ([]part, error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	text, err := json.Marshal(in)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+node+callPath, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	resp, err := d.Cluster.Client().Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", node, resp.Status)
	}
	var out trade
	if err := json.NewDecoder(io.LimitReader(resp.Body, callBytes)).Decode(&out); err != nil {
		return nil, err
	}
	given, _ := readParts(out.Give)
	return given, nil
}

// answer is what another node has said.
type answer struct {
	given []part
	err   error
}

// callAll calls the other nodes at once, and gives their answers as they come.
func (d *Desk) callAll(ctx context.Context, in trade) (answers <-chan answer, nodes int) {
	if d.Cluster.Client() == nil {
		return nil, 0
	}
	others := d.Cluster.Others()
	all := make(chan answer, len(others))
	for _, node := range others {
		go func() {
			given, err := d.call(ctx, node, in)
			all <- answer{given, err}
		}()
	}
	return all, len(others)
}

// spread gives a new part to all nodes that answer, which must be most of them. The others ask for it when
// they meet its row.
func (d *Desk) spread(ctx context.Context, p part) error {
	answers, others := d.callAll(ctx, trade{Give: appendPart(nil, &p)})
	var failed []error
	for range others {
		if a := <-answers; a.err != nil {
			failed = append(failed, a.err)
		}
	}
	if 2*len(failed) > others {
		d.Log.Warn("new mirror key did not reach a majority of nodes", "error", errors.Join(failed...))
		return mail.Fail(mail.Unavailable, fmt.Sprintf("%d of %d nodes did not store the new key, so nothing was changed; try again later", len(failed), others+1))
	}
	return nil
}

// announce waits a moment until the other nodes have a change in their rows: mail that is sent after it was
// confirmed is to be copied wherever it arrives.
func (d *Desk) announce(ctx context.Context) {
	answers, others := d.callAll(ctx, trade{Look: true})
	for range others {
		<-answers
	}
}

// fetch asks the other nodes for parts, until it has all or each has answered.
func (d *Desk) fetch(ctx context.Context, want []catalog.KeyID) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, others := d.callAll(ctx, trade{Want: want})
	for range others {
		a := <-answers
		if err := d.take(a.given); err != nil || len(a.given) == len(want) {
			return err
		}
	}
	return nil
}
