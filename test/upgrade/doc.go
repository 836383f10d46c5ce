// Package upgrade tests operator procedures on clusters of the built program, on loopback addresses. It covers
// rolling restarts under load, mixed builds, and mistakes such as using the wrong token, data directory or backup.
package upgrade
