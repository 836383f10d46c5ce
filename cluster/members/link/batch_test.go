package link_test

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/cluster/members/link"
)

// The sizes are around those of a TLS record and of a batch.
func TestLargeResponsesArriveWhole(t *testing.T) {
	body := func(size int) string { return strings.Repeat("0123456", size/7+1)[:size] }
	withFixture(t, func(f *fixture) {
		f.start("a", func(_ *node, o *link.Options) {
			o.RPCHandler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				request, _ := io.ReadAll(r.Body)
				size, _ := strconv.Atoi(string(request))
				w.Write([]byte(body(size)))
			})
		})
		b := f.start("b")
		const frameHeader = 9
		for _, size := range []int{16<<10 - frameHeader, 16<<10 - frameHeader + 1, 32<<10 - frameHeader, 256 << 10, 288 << 10, 3 << 20} {
			if got, _, err := b.call("a", strconv.Itoa(size)); err != nil || got != body(size) {
				t.Errorf("got %d bytes of %d: %v", len(got), size, err)
			}
		}
	})
}
