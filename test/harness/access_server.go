package harness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
)

// AccessServer simulates a network access server (NAS) that reports login events, one at a time.
type AccessServer struct {
	NAS           string
	Secret        string        // RADIUS shared secret
	Token         string        // bearer token for the HTTP hook
	RetryInterval time.Duration // time until an unanswered request is retransmitted
	MaxAttempts   int           // maximum transmissions per request

	id         byte
	httpClient http.Client
}

// maxResponseBytes limits how much of an HTTP response body is read.
const maxResponseBytes = 64 << 10

// SendRADIUS sends an accounting request to addr until it is answered, at most MaxAttempts times. event is "start"
// or "stop".
func (a *AccessServer) SendRADIUS(ctx context.Context, addr, event, login, session string) error {
	kind := rfc2866.AcctStatusType_Value_Start
	if event == "stop" {
		kind = rfc2866.AcctStatusType_Value_Stop
	}
	p := radius.New(radius.CodeAccountingRequest, []byte(a.Secret))
	a.id++
	p.Identifier = a.id
	for _, err := range []error{
		rfc2866.AcctStatusType_Set(p, kind),
		rfc2865.UserName_SetString(p, login),
		rfc2866.AcctSessionID_SetString(p, session),
		rfc2865.NASIdentifier_SetString(p, a.NAS),
	} {
		if err != nil {
			return err
		}
	}
	b, err := p.Encode()
	if err != nil {
		return err
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "udp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	resp := make([]byte, 4096)
	for range a.MaxAttempts {
		if _, err := c.Write(b); err != nil {
			return err // nothing is listening at addr
		}
		c.SetReadDeadline(time.Now().Add(a.RetryInterval))
		for {
			n, err := c.Read(resp)
			if err != nil {
				break
			}
			if n > 1 && radius.Code(resp[0]) == radius.CodeAccountingResponse && resp[1] == a.id {
				return nil
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(fmt.Errorf("%s of %s was not answered by %s", event, login, addr), ctx.Err())
}

// CallHook posts a login event to the HTTP hook at addr. It does not retry.
func (a *AccessServer) CallHook(ctx context.Context, addr, event, login, session string) error {
	ctx, cancel := context.WithTimeout(ctx, a.RetryInterval*time.Duration(a.MaxAttempts))
	defer cancel()
	body := fmt.Sprintf(`{"login":%q,"event":%q,"nas":%q,"session":%q}`, login, event, a.NAS, session)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/api/v1/logins", strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+a.Token)
	resp, err := a.httpClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	respBody, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s: %s", addr, resp.Status, bytes.TrimSpace(respBody))
	}
	return nil
}
