package session

import "time"

const (
	minGain = 1.15 // the least ratio of two rates that counts as an increase
	maxLoss = 0.7  // the ratio below which it counts as a decrease, although a measurement omits unfinished transfers

	minUniform    = 3 // messages that can show that their size does not matter
	minRegression = 8 // messages that can show how it does, although they disturb each other
)

// throughput is the mail that was delivered in some time.
type throughput struct {
	messages int
	elapsed  time.Duration

	// These are sums over the messages, of their sizes and of the seconds that each took on its connection.
	size, sizeSquared, took, tookSquared, sizeTimesTook float64
}

func throughputOf(d delivery, elapsed time.Duration) throughput {
	size, took := float64(d.size), d.took.Seconds()
	return throughput{1, elapsed, size, size * size, took, took * took, size * took}
}

func (t *throughput) add(o throughput) {
	t.messages += o.messages
	t.elapsed += o.elapsed
	t.size += o.size
	t.sizeSquared += o.sizeSquared
	t.took += o.took
	t.tookSquared += o.tookSquared
	t.sizeTimesTook += o.sizeTimesTook
}

// varies reports whether the standard deviation of some values exceeds a tenth of their mean.
func (t *throughput) varies(sum, sumOfSquares float64) bool {
	return float64(t.messages)*sumOfSquares-sum*sum > sum*sum/100
}

// messageCost is the time that a message takes on a connection, in seconds. On a full line, fixed is 0. If only round
// trips or a server's delay matter, perByte is.
type messageCost struct{ fixed, perByte float64 }

// cost estimates the cost by linear regression. ok is false if the sizes hardly differ.
func (t *throughput) cost() (c messageCost, ok bool) {
	if !t.varies(t.size, t.sizeSquared) {
		return c, false
	}
	n := float64(t.messages)
	slope := (n*t.sizeTimesTook - t.size*t.took) / (n*t.sizeSquared - t.size*t.size)
	c.perByte = min(max(slope, 0), t.took/t.size)
	c.fixed = (t.took - c.perByte*t.size) / n
	return c, true
}

// isUniform reports whether several messages took equally long.
func (t *throughput) isUniform() bool {
	return t.messages >= minUniform && !t.varies(t.took, t.tookSquared)
}

// isAsFastAs reports whether the messages of t took hardly longer than those of o, in all or per byte.
func (t *throughput) isAsFastAs(o *throughput) bool {
	amount := max(float64(t.messages)/float64(o.messages), t.size/o.size)
	return t.took <= o.took*amount/maxLoss
}

// rate returns the total cost of t's messages per second.
func (t *throughput) rate(c messageCost) float64 {
	return (c.fixed*float64(t.messages) + c.perByte*t.size) / max(t.elapsed, 1).Seconds()
}

// lineUse returns how much of the line t has used at most.
func (t *throughput) lineUse(c messageCost) float64 { return t.rate(messageCost{perByte: c.perByte}) }

// gain returns the ratio of the throughput of more connections to that of fewer, or 0 if a full line may explain it. It
// weights the messages by their cost, so that their sizes do not distort the result. undisturbed has the mail of
// connections that did not slow each other down.
func gain(more, fewer, undisturbed *throughput) float64 {
	ratio := func(c messageCost) float64 { return more.rate(c) / fewer.rate(c) }
	bytes := ratio(messageCost{perByte: 1})
	cost, ok := undisturbed.cost()
	ownCost, hasOwnCost := fewer.cost()
	if !ok {
		cost, ok = ownCost, hasOwnCost
	}
	hasMoreBytes := bytes >= minGain*minGain
	both := *fewer
	both.add(*more)
	switch {
	case ok:
	case both.isUniform():
		cost, ok = both.cost()
	case more.isUniform(), hasMoreBytes && more.messages >= minRegression:
		cost, ok = more.cost()
	}
	hasSameBytes := bytes > maxLoss && bytes < minGain
	switch {
	case !ok && !hasMoreBytes:
		return min(ratio(messageCost{fixed: 1}), bytes)
	case !ok:
		return ratio(messageCost{fixed: 1})
	case hasSameBytes && max(fewer.lineUse(cost), fewer.lineUse(ownCost)) > 0.5:
		return 0
	}
	return ratio(cost)
}
