// Leads from / to the dashboard, and keeps the section that the address names.
location.replace(`ui/${location.hash}`);
