end of {{ site.mac }}
