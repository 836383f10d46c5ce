package staff

import (
	"testing"

	"bsmtpd/api/wire"
)

func TestOneQueuesHoldDoesNotOfferToReleaseOtherQueuesCopies(t *testing.T) {
	held := func(queue string) (row wire.MessageInfo) {
		row.QueueID, row.Queue, row.QueueName, row.Hold = "000000000S002", queue, wire.StateHold, &wire.Hold{By: "root"}
		return row
	}
	rows := []wire.MessageInfo{held("account/jansen"), held("account/bakker")}
	for n := 1; n <= len(rows); n++ {
		p := messagePage{Message: &wire.Message{Rows: rows[:n]}, Me: wire.Me{Operations: []string{"act-on-messages"}}}
		p.addDeliverySteps(&rows[0], nil, "")
		if offered := len(p.Timeline[0].Fixes) > 1 || p.Timeline[0].Advice != ""; offered != (n == 1) {
			t.Errorf("message in %d queues: %+v", n, p.Timeline[0])
		}
	}
}
