package filter_test

import (
	"strings"
	"testing"

	"bsmtpd/node/config"
)

func TestUninspectedMailHasMoreQuarantineCapacity(t *testing.T) {
	const quota = 1 << 30
	const share = quota / 100 * 25
	runFixture(t, func(c *config.Config) {
		c.Filter.Clamd.Address, c.Filter.Clamd.MaxMessage = "clamd:3310", 64<<10
	}, func(fx *fixture) {
		fx.net.handle("clamd:3310", fakeClamd(func(string) string { return "stream: OK" }))
		fx.addCustomer("jansen", true, "windows-programs=on", "spam-score=50", "certain-score=60")
		padding := strings.Repeat("ten boxes, please\r\n", 4000)
		for name, tt := range map[string]struct {
			text string
			want int64
		}{
			"too large for clamd": {sampleMessage + padding, share + quota},
			"archive depth":       {withAttachments("a.zip", nestedZIP(13)), share + quota},
			"program":             {withAttachments("setup.exe", windowsExe), share},
			"padded program":      {withAttachments("setup.exe", windowsExe+padding), share},
		} {
			fx.sendExpect(externalIP, anna, tt.text, jansen, "250")
			if c := fx.takeOne(); !c.queue.IsQuarantine() || c.copy.QuarantineLimit != tt.want {
				t.Errorf("%s: queue %s with capacity %d, want the quarantine with %d", name, c.queue, c.copy.QuarantineLimit, tt.want)
			}
		}
	})
}
