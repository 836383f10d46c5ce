package api

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/wire"
)

// slowBody returns one byte of a request body after each pause.
type slowBody struct {
	text  io.Reader
	pause time.Duration
}

func (b slowBody) Read(p []byte) (int, error) {
	time.Sleep(b.pause)
	return b.text.Read(p[:1])
}

func TestTheReadTimeoutAppliesToEachPartOfABody(t *testing.T) {
	for path, body := range map[string]string{"/accounts": `{"login":"jansen"}`, "/import/forwards": "from,to\n"} {
		synctest.Test(t, func(t *testing.T) {
			fx := newSimulatedFixture(t)
			socket := serveHTTP(t, fx.apiNet, fx.server.admin)
			defer socket.Close()
			post := func(pause time.Duration) (int, string) {
				req, _ := http.NewRequest("POST", socket.URL+wire.Prefix+path, slowBody{strings.NewReader(body), pause})
				req.Header.Set("Content-Type", "application/json")
				res, err := fx.raw.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				defer res.Body.Close()
				text, _ := io.ReadAll(res.Body)
				return res.StatusCode, string(text)
			}
			if status, text := post(50 * time.Second); status/100 != 2 || strings.Contains(text, "problem") {
				t.Errorf("a slow upload to %s: %d %s", path, status, text)
			}
			c := testConfig()
			c.ReadTimeout = 40 * time.Second
			fx.server.cfg.Store(&c)
			if status, text := post(50 * time.Second); !strings.Contains(text, "api.read_timeout") {
				t.Errorf("a stalled upload to %s: %d %s", path, status, text)
			}
			time.Sleep(time.Hour) // the client stops sending
		})
	}
}
