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

// Access is an access server that tells of logins, one at a time.
type Access struct {
	NAS    string
	Secret string        // of RADIUS
	Token  string        // of the HTTP hook
	Again  time.Duration // after this it asks again
	Tries  int           // how often it asks

	id  byte
	web http.Client
}

// maxAnswer bounds what is read of an answer.
const maxAnswer = 64 << 10

// Radius sends an accounting Start or Stop to addr, and again until it is answered.
func (a *Access) Radius(ctx context.Context, addr, event, login, session string) error {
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
	answer := make([]byte, 4096)
	for range a.Tries {
		if _, err := c.Write(b); err != nil {
			return err // nobody listens
		}
		c.SetReadDeadline(time.Now().Add(a.Again))
		for {
			n, err := c.Read(answer)
			if err != nil {
				break
			}
			if n > 1 && radius.Code(answer[0]) == radius.CodeAccountingResponse && answer[1] == a.id {
				return nil
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(fmt.Errorf("%s of %s was not answered by %s", event, login, addr), ctx.Err())
}

// Hook tells the HTTP hook at addr once.
func (a *Access) Hook(ctx context.Context, addr, event, login, session string) error {
	ctx, cancel := context.WithTimeout(ctx, a.Again*time.Duration(a.Tries))
	defer cancel()
	body := fmt.Sprintf(`{"login":%q,"event":%q,"nas":%q,"session":%q}`, login, event, a.NAS, session)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/api/v1/logins", strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+a.Token)
	answer, err := a.web.Do(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	said, _ := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if answer.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s: %s", addr, answer.Status, bytes.TrimSpace(said))
	}
	return nil
}
