<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Guideway</short>
  <description>The API and dashboard of a Guideway node, its peer transport, and its heartbeats. The ports of listeners are not included.</description>
  <port protocol="tcp" port="7443"/>
  <port protocol="tcp" port="7444"/>
  <port protocol="udp" port="7446"/>
</service>
