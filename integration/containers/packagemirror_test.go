//go:build integration

package containers

// mirrorUnit runs the unit of a mirror, from one folder of the machine's cluster to another.
func (m machine) mirrorUnit() {
	const unit = "ringkv-mirror@app"
	wantFailed := func(status string) {
		m.t.Helper()
		m.await("systemctl is-failed " + unit)
		if got := m.run("systemctl show --value --property ExecMainStatus " + unit); got != status {
			m.t.Errorf("the mirror has failed with status %s, want %s", got, status)
		}
		if got := m.run("systemctl show --value --property NRestarts " + unit); got != "0" {
			m.t.Errorf("after status %s, systemd has restarted the mirror %s times", status, got)
		}
	}
	m.run("dpkg -i ringkv_*.deb\n" + editSettings + "\nsystemctl start ringkv-node ringkv-gateway")
	m.await("ringkv put app/a first")

	m.run("systemctl start " + unit + " || true") // without settings
	wantFailed("2")

	m.run(`install -m 640 /usr/share/ringkv/default/ringkv-mirror /etc/default/ringkv-mirror-app
		echo 'RINGKV_MIRROR="-from localhost:8001 app/ copy/"' >>/etc/default/ringkv-mirror-app
		systemctl enable --now ` + unit)
	m.await("ringkv get copy/a")
	if got := m.run("stat -c %U /proc/" + m.pid(unit)); got != "ringkv" {
		m.t.Errorf("the mirror runs as %s", got)
	}

	m.run("kill -KILL " + m.pid(unit) + "; ringkv put app/b second")
	m.await("ringkv get copy/b")

	before := m.pid(unit)
	m.run("dpkg -i ringkv_*.deb")
	if after := m.pid(unit); after == before || after == "0" {
		m.t.Errorf("after an upgrade, the mirror's process is %s, and was %s", after, before)
	}

	m.run("systemctl stop " + unit + "; systemctl start " + unit) // this resets the count of restarts
	m.await("ringkv promote copy/")
	wantFailed("1")

	m.run("ringkv mirror -from localhost:8001 -replace app/ copy/; systemctl start " + unit + "; dpkg --remove ringkv")
	if left := m.run("grep -lsx ringkv /proc/[0-9]*/comm || true; find /etc/systemd -name 'ringkv-mirror*'"); left != "" {
		m.t.Errorf("the removal leaves a mirror running or enabled: %s", left)
	}
}
