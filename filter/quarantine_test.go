package filter_test

import (
	"strings"
	"testing"

	"bsmtpd/node/config"
)

func TestUninspectedMailHasMoreQuarantineCapacity(t *testing.T) {
	const quota = 1 << 30
	const share = quota / 100 * 25
	tell(t, func(c *config.Config) {
		c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage = "clamd:3310", 64<<10
	}, func(w *world) {
		w.net.plays("clamd:3310", clamd(func(string) string { return "stream: OK" }))
		w.customer("jansen", true, "windows-programs=on", "spam-score=50", "certain-score=60")
		padding := strings.Repeat("ten boxes, please\r\n", 4000)
		for name, tt := range map[string]struct {
			text string
			want int64
		}{
			"too large for clamd": {letter + padding, share + quota},
			"archive depth":       {attach("a.zip", nestedZIP(13)), share + quota},
			"program":             {attach("setup.exe", program), share},
			"padded program":      {attach("setup.exe", program+padding), share},
		} {
			w.sends(stranger, anna, tt.text, jansen, "250")
			if c := w.one(); !c.queue.IsQuarantine() || c.copy.QuarantineLimit != tt.want {
				t.Errorf("%s: queue %s with capacity %d, want the quarantine with %d", name, c.queue, c.copy.QuarantineLimit, tt.want)
			}
		}
	})
}
