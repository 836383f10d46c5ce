// Package upgrade tests operator procedures on clusters of the built program, on loopback addresses. It covers
// upgrades from every release, the downgrade, rolling restarts under load, and mistakes such as using the wrong token,
// data directory or backup. The releases are built from the Git history.
package upgrade
