// Package rpc sends and answers the JSON requests between the nodes of a cluster. It runs over the HTTP client and
// server of cluster/members/link, where the host of a URL is a node name.
//
// The status of a response determines the kind of the caller's error:
//
//	2xx    no error
//	404    mail.NotFound: the peer's build lacks the RPC. A handler never sends this status.
//	409    mail.Conflict: the peer has rejected the request.
//	other  mail.Unavailable, as for a failed connection or an invalid response. The peer may have executed the request.
//
// The body of an error response is the reason, as plain text.
package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"bsmtpd/mail"
)

// maxReasonBytes is how much of an error response is read.
const maxReasonBytes = 4 << 10

// Call sends a request like Open, and decodes a JSON response of at most limit bytes. If response is nil, it ignores
// the response body.
func Call(ctx context.Context, client *http.Client, method, node, path string, request, response any, limit int64) error {
	body, err := Open(ctx, client, method, node, path, request)
	if err != nil {
		return err
	}
	defer body.Close()
	if response == nil {
		return nil
	}
	if err := Decode(body, response, limit); err != nil {
		return fail(node, mail.Unavailable, fmt.Errorf("cannot read the response: %w", err))
	}
	return nil
}

// Open sends a request to a node and returns the body of a successful response, which the caller must close. The
// request body is empty if request is nil, a stream if it is an io.Reader, and JSON otherwise. path may include a
// query. client is nil on a standalone node. The text of an error starts with the node's name; see Cause.
func Open(ctx context.Context, client *http.Client, method, node, path string, request any) (io.ReadCloser, error) {
	resp, err := send(ctx, client, method, "https://"+node+path, request)
	if err != nil {
		return nil, fail(node, mail.Unavailable, err)
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	reason, _ := io.ReadAll(io.LimitReader(resp.Body, maxReasonBytes))
	switch reason = bytes.TrimSpace(reason); {
	case resp.StatusCode == http.StatusNotFound:
		return nil, fail(node, mail.NotFound, errors.New("the node runs an older build"))
	case resp.StatusCode == http.StatusConflict:
		return nil, fail(node, mail.Conflict, errors.New(string(reason)))
	case len(reason) == 0:
		reason = []byte("the request failed")
	}
	return nil, fail(node, mail.Unavailable, fmt.Errorf("%s (%s)", reason, resp.Status))
}

func send(ctx context.Context, client *http.Client, method, target string, request any) (*http.Response, error) {
	if client == nil {
		return nil, errors.New("this node has no cluster port")
	}
	body, isStream := request.(io.Reader)
	if !isStream && request != nil {
		data, err := json.Marshal(request)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(data)
	}
	req, err := http.NewRequestWithContext(ctx, method, target, body)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if wrapper, ok := errors.AsType[*url.Error](err); ok {
		err = wrapper.Err // the URL means nothing to an operator
	}
	return resp, err
}

func fail(node string, kind mail.Kind, cause error) error {
	return &mail.Error{Op: node, Kind: kind, Err: cause}
}

// Cause returns an error of Call or Open without the node's name.
func Cause(err error) error {
	if e, ok := err.(*mail.Error); ok {
		return e.Err
	}
	return err
}

// Decode reads one JSON value of at most limit bytes into v. It ignores unknown fields, which a newer build may send.
func Decode(r io.Reader, v any, limit int64) error {
	limited := &io.LimitedReader{R: r, N: limit}
	err := json.NewDecoder(limited).Decode(v)
	if errors.Is(err, io.ErrUnexpectedEOF) && limited.N == 0 {
		return fmt.Errorf("the body exceeds the limit of %d bytes", limit)
	}
	return err
}

// ReadRequest decodes a JSON request of at most limit bytes. On failure it sends status 400 and returns false.
func ReadRequest(w http.ResponseWriter, r *http.Request, request any, limit int64) bool {
	err := Decode(r.Body, request, limit)
	if err != nil {
		http.Error(w, "invalid request: "+err.Error(), http.StatusBadRequest)
	}
	return err == nil
}

// Respond sends a response as one line of JSON.
func Respond(w http.ResponseWriter, response any) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(response)
}

// RespondError sends an error. The caller receives mail.Conflict if err has that kind, and otherwise
// mail.Unavailable.
func RespondError(w http.ResponseWriter, err error) {
	status := http.StatusServiceUnavailable
	if mail.KindOf(err) == mail.Conflict {
		status = http.StatusConflict
	}
	http.Error(w, err.Error(), status)
}
