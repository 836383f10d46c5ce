package main

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"strconv"

	"github.com/rogpeppe/go-internal/testscript"
)

// startWebhookEndpoint starts a customer's HTTPS server on loopback, sets $HOOK to its URL and writes its
// certificate to hook.pem. The last element of the request path selects the response status. For status 200, the
// request body is appended to the file "calls".
func startWebhookEndpoint(ts *testscript.TestScript, _ bool, _ []string) {
	calls, err := os.Create(ts.MkAbs("calls"))
	ts.Check(err)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, _ := strconv.Atoi(path.Base(r.URL.Path))
		if body, _ := io.ReadAll(r.Body); status == http.StatusOK {
			calls.Write(append(body, '\n'))
		}
		w.WriteHeader(status)
	}))
	ts.Defer(func() { server.Close(); calls.Close() })
	ts.Setenv("HOOK", server.URL)
	ts.Check(os.WriteFile(ts.MkAbs("hook.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
}
